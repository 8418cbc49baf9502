"""The stages: each holds the weights of some networks and answers calls.

One file per stage. Importing this package does not load torch; `make_stage` imports the stage that it makes.
"""

from collections.abc import Callable
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.families.base import Family

if TYPE_CHECKING:
    import torch

    from aiprod_components.stages.rank_group import Ranks

# In the order of the work. Calls, deployments and `serve_config.yaml` use these names.
STAGES: tuple[str, ...] = (
    "prompt_enhancer",
    "text_encoder",
    "vae_encoder",
    "audio_encoder",
    "denoiser",
    "reward",
    "upsampler",
    "refiner",
    "audio_decoder",
    "vae_decoder",
    "optical_flow",
    "engine",
)

# Stage -> its class, or the path of its class, which is imported when the stage is made.
AIPROD_STAGES: dict[str, str | Callable[..., Any]] = {
    "prompt_enhancer": "aiprod_components.stages.prompt_enhancer:PromptEnhancer",
    "text_encoder": "aiprod_components.stages.text_encoder:PromptEncoder",
    "vae_encoder": "aiprod_components.stages.vae_encoder:VAEEncoder",
    "audio_encoder": "aiprod_components.stages.audio_encoder:AudioEncoder",
    "denoiser": "aiprod_components.stages.flow:Denoiser",
    "reward": "aiprod_components.stages.reward:Reward",
    "upsampler": "aiprod_components.stages.upsampler:Upsampler",
    "refiner": "aiprod_components.stages.flow:Refiner",
    "audio_decoder": "aiprod_components.stages.audio_decoder:AudioDecoder",
    "vae_decoder": "aiprod_components.stages.vae_decoder:VAEDecoder",
    "optical_flow": "aiprod_components.stages.optical_flow:FlowEstimator",
}
LTX2_STAGES: dict[str, str | Callable[..., Any]] = {
    "prompt_enhancer": "aiprod_components.stages.prompt_enhancer:PromptEnhancer",
    "text_encoder": "aiprod_components.stages.ltx2.text_encoder:LTX2PromptEncoder",
    "vae_encoder": "aiprod_components.stages.ltx2.vae_encoder:LTX2VAEEncoder",
    "audio_encoder": "aiprod_components.stages.ltx2.audio_encoder:LTX2AudioEncoder",
    "denoiser": "aiprod_components.stages.ltx2.flow:LTX2Denoiser",
    "reward": "aiprod_components.stages.ltx2.reward:LTX2Reward",
    "upsampler": "aiprod_components.stages.ltx2.upsampler:LTX2Upsampler",
    "refiner": "aiprod_components.stages.ltx2.flow:LTX2Refiner",
    "audio_decoder": "aiprod_components.stages.ltx2.audio_decoder:LTX2AudioDecoder",
    "vae_decoder": "aiprod_components.stages.ltx2.vae_decoder:LTX2VAEDecoder",
    "optical_flow": "aiprod_components.stages.optical_flow:FlowEstimator",
}
DIFFUSERS_STAGES: dict[str, str | Callable[..., Any]] = {
    "prompt_enhancer": "aiprod_components.stages.prompt_enhancer:PromptEnhancer",
    "text_encoder": "aiprod_components.stages.diffusers.text_encoder:DiffusersPromptEncoder",
    "vae_encoder": "aiprod_components.stages.diffusers.vae_encoder:DiffusersVAEEncoder",
    "denoiser": "aiprod_components.stages.diffusers.denoiser:DiffusersDenoiser",
    "vae_decoder": "aiprod_components.stages.diffusers.vae_decoder:DiffusersVAEDecoder",
}
REMOTE_STAGES: dict[str, str | Callable[..., Any]] = {
    "prompt_enhancer": "aiprod_components.stages.prompt_enhancer:PromptEnhancer",
    "engine": "aiprod_components.stages.remote.engine:RemoteEngine",
}
# By the `architecture` of a family.
ARCHITECTURES = {"aiprod": AIPROD_STAGES, "ltx2": LTX2_STAGES, "diffusers": DIFFUSERS_STAGES, "remote": REMOTE_STAGES}

# Stages that only some families have.
OPTIONAL: dict[str, Callable[[Family], bool]] = {
    "prompt_enhancer": lambda family: family.prompt_enhancer is not None,
    "audio_encoder": lambda family: family.makes_sound,
    "reward": lambda family: family.has_reward,
    "audio_decoder": lambda family: family.makes_sound,
    "engine": lambda family: family.architecture == "remote",
}
# The stages of a family without sound, language model and reward model.
REQUIRED: tuple[str, ...] = tuple(stage for stage in STAGES if stage not in OPTIONAL)


def stages_of(family: Family) -> tuple[str, ...]:
    """Return the stages that a family has, in the order of the work."""
    return tuple(stage for stage in STAGES if stage not in family.absent_stages and (stage not in OPTIONAL or OPTIONAL[stage](family)))


class IdleStage:
    """Stands for a stage without weights, so that the family's other stages are served by the same config."""

    def __init__(self, missing: str) -> None:
        self._missing = missing

    def run(self, call: Any, progress: Any) -> Any:
        """Raises CheckpointError. Requests that need the stage are refused before."""
        raise CheckpointError(f"this stage needs {self._missing}; then start it again")


def make_stage(name: str, family: Family, *, device: "torch.device", ranks: "Ranks | None" = None) -> Any:
    """Load a stage of a family into this process, or with `ranks` into several that share its work.

    A stage that the family can do without is an `IdleStage` where its weights are missing.

    Raises CheckpointError when weights cannot be loaded, ConfigError when the work cannot be shared.
    """
    if missing := family.missing_weights.get(name):
        return IdleStage(missing)
    stage = ARCHITECTURES[family.architecture][name]
    make: Any = resolve_name(stage) if isinstance(stage, str) else stage
    if ranks is None:
        return make(family, device=device)
    if fault := family.sharing_fault(name):
        raise ConfigError(fault)
    return make(family, device=device, ranks=ranks)
