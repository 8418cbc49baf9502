"""Define a model family's default sampling settings, for requests that leave them out."""

from dataclasses import dataclass

from aiprod_components.calls import Guidance
from aiprod_components.diffusion.schedulers import TokenShift

# A placeholder for models that use their own scheduler instead of AIPROD's.
UNSHIFTED = TokenShift(few_tokens=1, few_shift=1.0, many_tokens=2, many_shift=1.0)


@dataclass(frozen=True)
class SamplingDefaults:
    """Sampling settings for requests that leave them out."""

    num_inference_steps: int
    guidance: Guidance
    shift: TokenShift = UNSHIFTED
    refinement_sigmas: tuple[float, ...] = ()
    distilled_sigmas: tuple[float, ...] = ()
    audio_guidance: Guidance = Guidance()
    scheduler: str = "shifted_flow"
    draft_shift: float | None = None  # shift for drafts that are refined afterwards (None: `shift`)
    negative_prompt: str = ""
