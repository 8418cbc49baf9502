"""Define the calls that denoise latents, choose the best of several drafts, upsample and refine."""

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar, cast

from aiprod_components.calls.costs import AUDIO_LATENT_BYTES, SCORING_NOISE_LEVELS, UPSAMPLER_TOKEN_COST, VAE_TOKEN_COST, latent_work
from aiprod_components.calls.sampling import AudioPin, Guidance, Guide, LoraUse, Pin, Sampling, Schedule
from aiprod_components.calls.skips import describe_skipped_passes
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import LatentGrid, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents, Latents, PromptEmbeds


@dataclass(frozen=True)
class Denoise(Call["Latents"]):
    """Stage 1: turn noise into latents.

    `pins` are latents that stay fixed in the video, such as a given first frame. `guides` are latents that the network
    sees in addition to the video, such as a reference clip. `sampling.py` defines both.
    """

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    video: VideoShape
    sampling: Sampling
    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    loras: tuple[LoraUse, ...] = ()
    audio_pins: tuple[AudioPin, ...] = ()

    @property
    def steps(self) -> int:
        return self.sampling.num_inference_steps

    @property
    def left_out(self) -> str | None:
        """The forward passes that step skipping leaves out, as text for a receipt: "12 of 60 passes", or None."""
        return describe_skipped_passes(self.skipped_in(self.steps), computed=self.sampling.network_calls)

    def skipped_in(self, steps: int) -> int:
        """Count the forward passes that step skipping saves, from the call's start until `steps` sampler steps are done."""
        return self.sampling.skipped_in(steps)

    def passes_in(self, steps: int) -> int:
        """Estimate the forward passes that are computed, from the call's start until `steps` sampler steps are done."""
        passes_without_skipping = replace(self.sampling, skips=None).network_calls
        return round(passes_without_skipping * steps / self.steps) - self.skipped_in(steps)

    def work(self, grid: LatentGrid) -> Work:
        return _sampling_work(grid, self.video, sampling=self.sampling, guides=self.guides)


@dataclass(frozen=True)
class Sample(Call["Latents"]):
    """Turn noise into latents with the model's own pipeline, which has its own schedule and sampler.

    `passes` is the number of forward passes in a guided step. `first_frame` is the result of `EncodeFirstFrame`.
    `references` counts the reference images in that result; each adds one latent frame.

    `high_steps` is set if a model's high-noise and low-noise transformers run in separate stages. The call then ends
    where the second transformer takes over, and returns the sampler's state for `SampleRest`. The number estimates
    the first transformer's steps, and is used only for the cost: the scheduler decides where the switch happens.
    """

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    video: VideoShape
    num_inference_steps: int
    guidance_scale: float
    passes: int
    seed: int
    first_frame: Input["Latents"] | None = None
    loras: tuple[LoraUse, ...] = ()
    schedule: Schedule = field(default_factory=Schedule)
    has_last_frame: bool = False
    references: int = 0
    control_strength: float = 1.0
    high_steps: int | None = None
    image_tokens: int | None = field(default=None, kw_only=True)  # tokens that the input images add to each pass

    @property
    def steps(self) -> int:
        return self.num_inference_steps if self.high_steps is None else self.high_steps

    @property
    def scales(self) -> tuple[float, float]:
        """The guidance scales of the first and the second transformer."""
        return self.guidance_scale, self.schedule.guidance_scale_2 or self.guidance_scale

    @property
    def first_step(self) -> int:
        return 0

    def passes_in(self, steps: int) -> int:
        """Estimate the number of forward passes in the call's first `steps`."""
        if (partial := self.schedule.partial_guidance) is None:
            return steps * self.passes - self.skipped_in(steps)
        return sum(partial.passes[self.first_step :][:steps]) - self.skipped_in(steps)

    def skipped_in(self, steps: int) -> int:
        """Count the passes that the call's first `steps` skip."""
        skips = self.schedule.skips
        return 0 if skips is None else skips.count(range(self.first_step, self.first_step + steps))

    @property
    def left_out(self) -> str | None:
        return describe_skipped_passes(self.skipped_in(self.steps), computed=self.passes_in(self.steps))

    def work(self, grid: LatentGrid) -> Work:
        video = replace(self.video, num_frames=self.video.num_frames + self.references * grid.time)
        work = latent_work(grid, video, network_calls=self.passes_in(self.steps))
        return replace(work, tokens=work.tokens + grid.audio_tokens_of(video) + (self.image_tokens or 0))


@dataclass(frozen=True)
class SampleRest(Sample):
    """Run the second transformer's steps. `begun` is the state that a `Sample` with `high_steps` returned."""

    stage: ClassVar[str] = "denoiser_2"
    begun: Input["Latents"] | None = None

    @property
    def first_step(self) -> int:
        return super().steps

    @property
    def steps(self) -> int:
        return self.num_inference_steps - self.first_step


@dataclass(frozen=True)
class Pause(Call["Latents"]):
    """Run the first `steps` sampler steps of a call, and return the predicted clean latents as a draft. A server
    checkpoints the sampler, so that it can continue.
    """

    stage: ClassVar[str] = "denoiser"
    call: Denoise | Sample
    steps: int

    def work(self, grid: LatentGrid) -> Work:
        return replace(self.call.work(grid), network_calls=max(self.call.passes_in(self.steps), 1))

    @property
    def left_out(self) -> str | None:
        return describe_skipped_passes(self.call.skipped_in(self.steps), computed=self.call.passes_in(self.steps))


@dataclass(frozen=True)
class DenoiseAgain(Denoise):
    """Make another draft, unless the score of `best` has already reached `enough`."""

    best: Input["Latents"] | None = None
    enough: float = 1.0

    def answer(self) -> "Latents | None":
        """Return `best` where it is good enough, so that the stage need not work."""
        best = cast("Latents", self.best)
        return best if best.score is not None and best.score >= self.enough else None


@dataclass(frozen=True)
class ChooseDraft(Call["Latents"]):
    """Judge drafts that were made under the same conditions by the denoiser's error, and return the best with its score."""

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    drafts: tuple[Input["Latents"], ...]
    video: VideoShape
    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    loras: tuple[LoraUse, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        passes = Sampling((*SCORING_NOISE_LEVELS, 0.0), Guidance(), 0)
        work = _sampling_work(grid, self.video, sampling=passes, guides=self.guides)
        return replace(work, network_calls=work.network_calls * len(self.drafts))


@dataclass(frozen=True)
class ChooseByReward(Call["Latents"]):
    """Decode drafts of a prompt, let the reward model score them, and return the best with its score."""

    stage: ClassVar[str] = "reward"
    token_cost: ClassVar[float] = VAE_TOKEN_COST
    prompt: Input[str]
    drafts: tuple[Input["Latents"], ...]
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return latent_work(grid, self.video, network_calls=len(self.drafts))


@dataclass(frozen=True)
class DenoiseAudio(Call["AudioLatents"]):
    """Turn noise into audio latents without a video. `video` only gives the length; `sampling.guidance` applies to the
    audio.
    """

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    video: VideoShape
    sampling: Sampling
    loras: tuple[LoraUse, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        tokens = grid.audio_tokens_of(self.video)
        return Work(self.sampling.network_calls, tokens, tokens * AUDIO_LATENT_BYTES)


@dataclass(frozen=True)
class Upsample(Call["Latents"]):
    """Change the size or frame rate of latents with the upsampler `network`; `video` is the size of the result."""

    stage: ClassVar[str] = "upsampler"
    token_cost: ClassVar[float] = UPSAMPLER_TOKEN_COST
    latents: Input["Latents"]
    video: VideoShape
    network: str = "upsampler"

    def work(self, grid: LatentGrid) -> Work:
        return latent_work(grid, self.video)


@dataclass(frozen=True)
class Refine(Call["Latents"]):
    """Stage 2: add noise up to the first sigma to upsampled latents, and denoise them to add detail."""

    stage: ClassVar[str] = "refiner"
    prompt_embeds: Input["PromptEmbeds"]
    latents: Input["Latents"]
    video: VideoShape
    sampling: Sampling
    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    loras: tuple[LoraUse, ...] = ()
    audio_pins: tuple[AudioPin, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        return _sampling_work(grid, self.video, sampling=self.sampling, guides=self.guides)


def _sampling_work(grid: LatentGrid, video: VideoShape, *, sampling: Sampling, guides: tuple[Guide, ...]) -> Work:
    """Estimate the cost of sampling. Guides add tokens to every pass, but not to the result."""
    work = latent_work(grid, video, network_calls=sampling.network_calls)
    return replace(work, tokens=work.tokens + grid.audio_tokens_of(video) + sum(grid.tokens_of(guide.video) for guide in guides))
