"""Define the request fields of guided pipelines, in which the client chooses the guidance and the steps of stage 1."""

from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Annotated, Any, Self

from pydantic import Field

from aiprod_components.calls import EVALUATIONS_PER_STEP, Guidance, Projection, Sampling
from aiprod_components.calls.sampling import DIRECTIONS
from aiprod_components.declarations import load_code
from aiprod_components.diffusion.schedulers import SCHEDULERS, check_sigmas
from aiprod_components.errors import InvalidRequestError, PluginError, Subcode
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.field_types import AudioGuidance, OneOf, ProjectedGuidance, SkipGuidance
from aiprod_components.pipelines.request.mixins import Chunked, Prompted
from aiprod_components.pipelines.request.video_request import check_interval, check_steps, check_text, warn_of_untrained_levels
from aiprod_components.plugins import wrap_plugin_errors
from aiprod_components.plugins.entry_points import load_plugin
from aiprod_components.values import VideoShape

# Samplers compute in float32. There, this noise level and all higher ones round to 1, which is pure noise.
ROUNDS_TO_ONE = 1 - 2**-25


def noise_levels(scheduler: str, steps: int, *, shift: float, family: Family) -> tuple[float, ...]:
    """Return the noise levels of a built-in scheduler, or of a plugin's. Raises PluginError if a plugin's are invalid."""
    if (plugin := family.plugins.owner_of("scheduler", scheduler)) is None:
        return SCHEDULERS[scheduler](steps, shift=shift)
    title = f"scheduler {scheduler} of plugin {plugin}"
    with wrap_plugin_errors(title):
        sigmas = tuple(map(float, load_code(load_plugin(plugin).schedulers[scheduler])(steps, shift=shift)))
    try:
        if len(sigmas) != steps + 1:
            raise InvalidRequestError(f"{steps} steps need {steps + 1}, got {len(sigmas)}")
        first, *middle, last = sigmas  # a formula such as a cosine misses 1 and 0 by rounding
        return check_sigmas((1.0 if abs(first - 1) < 1e-6 else first, *middle, 0.0 if abs(last) < 1e-6 else last))
    except InvalidRequestError as error:
        raise PluginError(f"{title} gave invalid noise levels: {error.problem}", field="scheduler", hint="take another") from error


class GuidedRequest(Prompted, frozen=True):
    """The fields of guidance, steps and samplers."""

    negative_prompt: str = Field(default="", description="What to avoid. Needs guidance.")
    num_inference_steps: int = Field(ge=1, description="Denoising steps of stage 1.")
    guidance_scale: float = Field(ge=1, le=30, allow_inf_nan=False, description="How closely to follow the prompt; 1 turns guidance off.")
    guidance_rescale: float = Field(
        default=0.0,
        ge=0,
        le=1,
        allow_inf_nan=False,
        description="How much of the contrast that guidance adds is removed: 0 is none, 1 is all.",
    )
    guidance_interval: tuple[float, float] = Field(
        default=(0.0, 1.0), description="Noise levels (lowest, highest) between which guidance applies."
    )
    skip_guidance: SkipGuidance | None = Field(default=None, description="Spatiotemporal skip guidance (STG); scale 0 turns it off.")
    projected_guidance: ProjectedGuidance | None = Field(default=None, description="Adaptive projected guidance (APG).")
    sampler: Annotated[str, OneOf(tuple(EVALUATIONS_PER_STEP))] = Field(default="euler", description="Sampling method.")
    scheduler: Annotated[str, OneOf(tuple(SCHEDULERS))] = Field(default="shifted_flow", description="Noise schedule.")
    sigmas: tuple[float, ...] | None = Field(
        default=None, description="Explicit noise levels, falling from 1 to 0. Replaces scheduler and num_inference_steps."
    )

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        """Return a copy without the model's default guidance settings that have no effect in this request.

        An example is a default negative prompt while guidance is off. `given` names the fields that the client has set.
        A negative prompt or a `guidance_rescale` from the client is kept.
        """
        # Skip guidance with a scale of 0 is off.
        skip_guidance = self.skip_guidance if self.skip_guidance is not None and self.skip_guidance.scale else None
        fields: dict[str, Any] = {"skip_guidance": skip_guidance}
        if self.effective_negative_prompt is None and "negative_prompt" not in given:
            fields["negative_prompt"] = ""
        if self.guidance.is_none and "guidance_rescale" not in given:
            fields["guidance_rescale"] = 0.0
        return self.model_copy(update=fields)

    def check(self, family: Family) -> None:
        super().check(family)
        check_text(self.negative_prompt, family=family, field="negative_prompt")
        if self.sigmas is None:
            check_steps(self.num_inference_steps, family=family)
        else:
            check_steps(len(check_sigmas(self.sigmas)) - 1, family=family, field="sigmas")
        check_interval(self.guidance_interval)
        self._check_guidance_is_used()
        if self.skip_guidance is None:
            return
        if not family.attention_blocks:
            raise InvalidRequestError(
                f"skip_guidance: no block of {family.name} can go without attention; leave it out", field="skip_guidance"
            )
        last = family.attention_blocks - 1
        skipped = self.skip_guidance.blocks
        if not skipped:
            raise InvalidRequestError("skip_guidance.blocks is required", field="skip_guidance.blocks", subcode=Subcode.FIELD_MISSING)
        if any(block > last for block in skipped):
            raise InvalidRequestError(
                f"skip_guidance.blocks must be 0 to {last} for {family.name}, got {max(skipped)}", field="skip_guidance"
            )

    def _check_guidance_is_used(self) -> None:
        """Raises InvalidRequestError for fields that have no effect without guidance, rather than ignoring them."""
        if self._guider is not None and self.projected_guidance is not None:
            raise InvalidRequestError("guider and projected_guidance both replace the guidance; leave one of them out", field="guider")
        unguided = {
            "guider": self._guider is not None and self.guidance_scale == 1,
            "negative_prompt": bool(self.negative_prompt) and self.effective_negative_prompt is None,
            "projected_guidance": self.projected_guidance is not None and self.guidance_scale == 1,
            "guidance_rescale": self.guidance_rescale > 0 and self.guidance.is_none,
            "guidance_interval": self.guidance_interval != (0.0, 1.0) and self.guidance.is_none and self._audio_guidance.is_none,
        }
        if field := next((field for field, is_idle in unguided.items() if is_idle), None):
            raise InvalidRequestError(f"{field} needs guidance, and guidance_scale is 1; raise it or leave {field} out", field=field)

    @property
    def _guider(self) -> str | None:
        """The field `guider`, which only a model with a plugin's guiders has."""
        return getattr(self, "guider", None)

    @property
    def guidance(self) -> Guidance:
        skip = self.skip_guidance
        projected = self.projected_guidance
        return Guidance(
            scale=self.guidance_scale,
            rescale=self.guidance_rescale,
            stg_scale=0.0 if skip is None else skip.scale,
            stg_blocks=() if skip is None else skip.blocks,
            projection=None if projected is None else Projection(projected.parallel, projected.threshold, projected.momentum),
            interval=self.guidance_interval,
        )

    @property
    def _audio_guidance(self) -> Guidance:
        return Guidance()

    def sampling_of(self, family: Family, *, is_draft: bool) -> Callable[[VideoShape, int], Sampling]:
        """Return how stage 1 samples latents of a given shape and seed: from pure noise, with the request's steps and guidance."""
        audio = self._audio_guidance if family.makes_audio else Guidance()

        def sampling(video: VideoShape, seed: int) -> Sampling:
            fixed = family.sampling.draft_shift if is_draft else None
            shift = family.sampling.shift.at(family.grid.tokens_of(video)) if fixed is None else fixed
            sigmas = self.sigmas or noise_levels(self.scheduler, self.num_inference_steps, shift=shift, family=family)
            is_chosen = self.sigmas is None and self.scheduler != family.sampling.scheduler  # the default goes with every offered size
            if is_chosen and len(sigmas) > 2 and sigmas[-2] >= ROUNDS_TO_ONE:
                raise InvalidRequestError(
                    f"scheduler {self.scheduler} leaves every step at pure noise in a video of {family.grid.tokens_of(video)} tokens; "
                    "take stretched_flow, or a smaller or shorter video",
                    field="scheduler",
                )
            guidance = replace(self.guidance, guider=self._guider and family.plugins.qualified("guider", self._guider))
            return Sampling(sigmas, guidance, seed, family.plugins.qualified("sampler", self.sampler), audio)

        return sampling

    def warnings_for(self, family: Family) -> list[str]:
        trained = family.sampling.distilled_sigmas if family.is_distilled else None
        return [*super().warnings_for(family), *warn_of_untrained_levels(self.sigmas, trained=trained, family=family)]

    @property
    def effective_negative_prompt(self) -> str | None:
        return None if self.guidance_scale == self._audio_guidance.scale == 1.0 else self.negative_prompt


class GuidedVideo(GuidedRequest, Chunked, frozen=True):
    """A guided video request, with separate guidance for its audio."""

    modality_guidance_scale: float = Field(
        default=1.0, ge=1, le=30, allow_inf_nan=False, description="How closely the video follows the audio; 1 turns this off."
    )
    modality_direction: Annotated[str, OneOf(DIRECTIONS)] = Field(
        default="both", description="The attention between audio and video that their guidance skips."
    )
    audio_guidance: AudioGuidance = Field(default=AudioGuidance(), description="Guidance of the audio, for models that make audio.")

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        request = super().drop_unused_defaults(given)
        if request.skip_guidance is not None or "audio_guidance" in given:
            return request
        return request.model_copy(update={"audio_guidance": self.audio_guidance.model_copy(update={"skip_scale": 0.0})})

    def check(self, family: Family) -> None:
        super().check(family)
        silent = {"modality_guidance_scale": self.modality_guidance_scale != 1, "audio_guidance": self.audio_guidance != AudioGuidance()}
        if not family.makes_audio and (field := next((field for field, used in silent.items() if used), None)):
            raise InvalidRequestError(f"{field} is for audio, and {family.name} makes none; leave it out", field=field)
        is_modality_guidance_off = self.modality_guidance_scale == self.audio_guidance.modality_scale == 1
        if self.modality_direction != "both" and is_modality_guidance_off:
            message = "modality_direction needs modality_guidance_scale above 1; raise it or leave modality_direction out"
            raise InvalidRequestError(message, field="modality_direction")
        if self.audio_guidance.skip_scale and self.skip_guidance is None:
            raise InvalidRequestError(
                "audio_guidance: skip_scale needs the blocks that skip_guidance names; give it, or leave skip_scale out",
                field="audio_guidance",
            )

    @property
    def guidance(self) -> Guidance:
        return replace(super().guidance, modality_scale=self.modality_guidance_scale, isolated=self.modality_direction)

    @property
    def _audio_guidance(self) -> Guidance:
        requested = self.audio_guidance
        images = self.guidance
        return Guidance(
            scale=requested.scale,
            rescale=requested.rescale,
            stg_scale=requested.skip_scale,
            stg_blocks=images.stg_blocks if requested.skip_scale else (),
            modality_scale=requested.modality_scale,
            interval=images.interval,
        )
