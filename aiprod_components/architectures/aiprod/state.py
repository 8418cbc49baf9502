"""Define the state of an AIPROD v2 request between two sampler steps, and build its initial state."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import cast

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import AudioPin, Denoise, DenoiseAudio, Guide, LoraUse, Pass, Pin, Refine, Sampling
from aiprod_components.diffusion.conditioning import Conditioning, GuideTokens, add_noise, guide_tokens, join_guides, pin_latents
from aiprod_components.diffusion.noise import draw_noise
from aiprod_components.diffusion.plugin_sampling import start_sampler
from aiprod_components.diffusion.positions import guide_positions
from aiprod_components.diffusion.samplers import Memory, Step
from aiprod_components.models.configs import AudioStreamConfig
from aiprod_components.stages.block_cache import BlockResiduals
from aiprod_components.tensors import AudioLatents, Latents, PromptEmbeds
from aiprod_components.values import LatentGrid, VideoShape


@dataclass(frozen=True)
class Stream:
    """The state of a request's video, or of its audio, between two sampler steps.

    - `x` is the noisy latents.
    - `mask` multiplies each position's noise level, so a position with mask 0 stays unchanged. The mask's shape
      (`*levels` in the annotations) broadcasts to the shape of `x` (`*shape`).
    - `sigmas` is the noise schedule.
    - `memory` is what a multistep sampler keeps from earlier steps.
    - `momentum` is the running average of adaptive projected guidance (APG).
    - `velocity` is the guided prediction at the start of the previous step. Previews are made from it. The change
      of `x` would not do for them, since it includes the noise that ancestral samplers add.
    """

    x: Float[Tensor, "1 *shape"]
    mask: Float[Tensor, "1 *levels"]
    sigmas: tuple[float, ...]
    purpose: str  # a label such as "denoise"; with the request's seed and the step's number, it seeds a step's noise
    memory: Memory | None = None
    momentum: Float[Tensor, "1 *shape"] | None = None
    velocity: Float[Tensor, "1 *shape"] | None = None

    def levels(self, step: int) -> Float[Tensor, "1 *levels"]:
        """Return the noise level of every position before `step`."""
        return self.mask * self.sigmas[step]

    def start_step(self, step: int, *, sampling: Sampling) -> Step:
        """Start the request's sampler on step number `step`."""

        def fresh_noise() -> Tensor:
            return draw_noise(tuple(self.x.shape), seed=sampling.seed, purpose=f"{self.purpose} step {step}").to(self.x.device)

        sigma, next_sigma = self.levels(step), self.levels(step + 1)
        return start_sampler(sampling.sampler, self.x, sigma=sigma, next_sigma=next_sigma, memory=self.memory, draw_noise=fresh_noise)


@dataclass(frozen=True)
class FlowState:
    """A request between two steps: its video stream, its audio stream, or both.

    - `done` counts finished steps.
    - `guides` are the tokens of keyframes and reference clips, which the network sees in addition to the video.
    - `guide_noise` is added to guides whose strength is below 1.
    - `made_audio` is audio that was generated earlier, and stays unchanged.
    - `follows_audio` means that the request supplied all the audio, so the video attends to it. All requests of a
      batch must agree on this.
    - `block_cache` holds the last full pass of each kind, if the option `cache` is on or the next pass is skipped.
    - `tokens_per_level` is how many consecutive video and guide tokens share a noise level in every step.
    """

    video_stream: Stream | None
    audio_stream: Stream | None
    done: int
    sampling: Sampling
    prompt_embeds: PromptEmbeds
    guides: GuideTokens
    guide_noise: Float[Tensor, "1 N C"]
    video: VideoShape
    loras: tuple[LoraUse, ...]
    made_audio: Float[Tensor, "1 A L 1"] | None = None
    follows_audio: bool = False
    block_cache: Mapping[Pass, BlockResiduals] = field(default_factory=dict[Pass, BlockResiduals])
    tokens_per_level: int = 1

    @property
    def total(self) -> int:
        return self.sampling.num_inference_steps

    @property
    def sigma(self) -> float:
        """The noise level at which the next step starts."""
        return self.sampling.sigmas[self.done]

    @property
    def rows(self) -> int:
        return len(self.sampling.passes_at(self.sigma))

    @property
    def remembered(self) -> Mapping[Pass, Tensor]:
        """What the blocks have added to the video's tokens in the passes that are remembered for skipping."""
        return {kind: each.other_blocks[0] for kind, each in self.block_cache.items()}

    def noisy_guides(self, levels: Float[Tensor, "1 1 T H W"]) -> GuideTokens:
        """Return the guides with the noise that they have when the video is at these noise levels."""
        assert self.video_stream is not None, "guides are for video"
        sigma = levels.max() / self.video_stream.mask.max().clamp(min=1e-6)  # of a position without pins
        level = self.guides.levels * sigma
        values = add_noise(self.guides.values, noise=self.guide_noise, sigma=rearrange(level, "b n -> b n 1"))
        return replace(self.guides, values=values, levels=level)


def start_flow(
    call: Denoise | DenoiseAudio | Refine,
    *,
    grid: LatentGrid,
    audio_config: AudioStreamConfig | None = None,
    noise: Tensor | None = None,
    patch: int = 1,
    device: torch.device,
) -> FlowState:
    """Start from noise at the first sigma, in stage 2 mixed with the upsampled latents. Pinned positions get less noise, or none.

    `audio_config` describes the network that generates audio (None: none is made). `noise` is `first_noise`, if that is drawn already.
    `patch` is the backbone's.
    """
    sampling = call.sampling
    purpose = _purpose_of(call)
    guides = _to_tokens(() if isinstance(call, DenoiseAudio) else call.guides, video=call.video, grid=grid, patch=patch)
    guide_noise = draw_noise(tuple(guides.values.shape), seed=sampling.seed, purpose=f"{purpose} guides")
    pinned = None if isinstance(call, DenoiseAudio) else _pin_images(call, grid=grid)
    video_stream = None if pinned is None else _start(pinned, sampling, purpose=purpose, noise=noise, device=device)
    audio_stream = None
    follows_audio = False
    if audio_config is not None:
        sigmas = tuple(audio_config.lagging(sigma) for sigma in sampling.sigmas)
        given = _pin_audio(call, audio_config, grid=grid)
        follows_audio = not given.denoise_mask.any()
        audio_stream = _start(given, replace(sampling, sigmas=sigmas), purpose=f"{purpose} sound", device=device)
    return FlowState(
        video_stream=video_stream,
        audio_stream=audio_stream,
        done=0,
        sampling=sampling,
        prompt_embeds=cast(PromptEmbeds, call.prompt_embeds).to(device),
        guides=GuideTokens(guides.values.to(device), guides.positions.to(device), guides.levels.to(device)),
        guide_noise=guide_noise.to(device),
        video=call.video,
        loras=call.loras,
        made_audio=cast(Latents, call.latents).audio if isinstance(call, Refine) else None,
        follows_audio=follows_audio,
        tokens_per_level=1 if pinned is None else math.gcd(*_run_lengths(pinned.denoise_mask), *_run_lengths(guides.levels)),
    )


def first_noise(call: Denoise | Refine, *, grid: LatentGrid) -> Float[Tensor, "1 C T H W"]:
    """Draw the initial noise of a call's video latents."""
    return draw_noise((1, *grid.shape_of(call.video)), seed=call.sampling.seed, purpose=_purpose_of(call))


def _purpose_of(call: Denoise | DenoiseAudio | Refine) -> str:
    return "refine" if isinstance(call, Refine) else "denoise"


def _run_lengths(levels: Tensor) -> list[int]:
    """Return how long each run of equal levels is. They are on the host, so no step has to wait for the device."""
    return levels.flatten().unique_consecutive(return_counts=True)[1].tolist()


def _pin_images(call: Denoise | Refine, *, grid: LatentGrid) -> Conditioning:
    draft = cast(Latents, call.latents).video if isinstance(call, Refine) else torch.zeros(1, *grid.shape_of(call.video))
    return pin_latents(draft, [_locate(pin, grid=grid) for pin in call.pins])


def _pin_audio(call: Denoise | DenoiseAudio | Refine, audio: AudioStreamConfig, *, grid: LatentGrid) -> Conditioning:
    free = torch.zeros(1, audio.sound.latent_channels, grid.audio_tokens_of(call.video), 1)
    pins = () if isinstance(call, DenoiseAudio) else call.audio_pins
    return pin_latents(free, [(_audio_of(pin), pin.at, pin.strength) for pin in pins])


def _audio_of(pin: AudioPin) -> Float[Tensor, "1 A l 1"]:
    audio = cast(Latents | AudioLatents, pin.sound).audio
    assert audio is not None, "pinned latents have audio"
    return audio[:, :, slice(*pin.part)]


def _start(conditioning: Conditioning, sampling: Sampling, *, purpose: str, noise: Tensor | None = None, device: torch.device) -> Stream:
    if noise is None:
        noise = draw_noise(tuple(conditioning.clean.shape), seed=sampling.seed, purpose=purpose)
    x = add_noise(conditioning.clean, noise=noise, sigma=conditioning.denoise_mask * sampling.sigmas[0])
    return Stream(x.to(device), conditioning.denoise_mask.to(device), sampling.sigmas, purpose)


def _locate(pin: Pin, *, grid: LatentGrid) -> tuple[Tensor, int, float]:
    """Return the pinned latents, their first latent frame, and their strength."""
    first, end = pin.part or (0, None)
    return cast(Latents, pin.latents).video[:, :, first:end], grid.latent_frame(pin.frame), pin.strength


def _to_tokens(guides: tuple[Guide, ...], *, video: VideoShape, grid: LatentGrid, patch: int) -> GuideTokens:
    parts = [GuideTokens(torch.zeros(1, 0, grid.channels), torch.zeros(1, 0, 3), torch.zeros(1, 0))]
    for guide in guides:
        positions = guide_positions(guide.video, video=video, frame=guide.frame, grid=grid)
        parts.append(guide_tokens(cast(Latents, guide.latents).video, positions, level=1 - guide.strength, patch=patch))
    return join_guides(parts)
