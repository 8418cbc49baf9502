"""Define the state of an LTX-2 request between two sampler steps, and build its initial state.

Video and audio are sampled together, each as one `Stream` of the state.

Noise is drawn exactly as in diffusers' pipelines, because tests compare the results bit for bit:

- Stage 1 from text or from a first frame draws noise in the shape of the latent video, as `LTX2ImageToVideoPipeline` does.
- Every other case draws noise in the shape of the token sequence, as `LTX2ConditionPipeline` does. That sequence
  includes the guides, which are extra tokens with conditioning media.
- Stage 2 continues with stage 1's random generator, whose state is stored in `noise_state`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import cast

import torch
from einops import repeat
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.architectures.ltx2.latents import Normalization, audio_tokens_of, tokens_of
from aiprod_components.calls import AudioPin, Denoise, DenoiseAudio, Guide, LoraUse, Pass, Refine, Sampling
from aiprod_components.diffusion.plugin_sampling import adds_noise, start_sampler
from aiprod_components.diffusion.samplers import Memory, Query, Step, advance
from aiprod_components.stages.block_cache import BlockResiduals
from aiprod_components.tensors import AudioLatents, Latents, PromptEmbeds
from aiprod_components.values import LatentGrid, VideoShape

# The channels and mel bins of an audio latent.
AUDIO_CHANNELS = 8
AUDIO_BINS = 16
# The inputs of a forward pass: the number of the sampler step, the video tokens, the audio tokens and the noise level.
# The block cache (`stages/block_cache.py`) is too large for a checkpoint, so a resumed request recomputes it from such inputs.
PassInputs = tuple[int, Tensor, Tensor, Tensor]


@dataclass(frozen=True)
class PinnedTokens:
    """Pins tokens to given clean values, such as those of an input image. A `strength` of 1 fixes a token, and 0 leaves it free."""

    strength: Float[Tensor, "1 S 1"]  # S is the number of tokens
    clean: Float[Tensor, "1 S C"]

    def to(self, device: torch.device) -> "PinnedTokens":
        return PinnedTokens(self.strength.to(device), self.clean.to(device))


@dataclass(frozen=True)
class Stream:
    """Holds the sampling state of either the video or the audio."""

    x: Float[Tensor, "1 S C"]  # the noisy tokens
    memory: Memory | None = None  # what a multistep sampler remembers of the previous step
    momentum: Float[Tensor, "1 S C"] | None = None  # the running sum of adaptive projected guidance (APG)

    def start_step(self, sampling: Sampling, done: int, *, pinned: PinnedTokens | None, generator: torch.Generator) -> Step:
        """Start the next sampler step. `done` is the number of steps that are finished."""
        sigma, next_sigma = (torch.tensor(level, device=self.x.device) for level in sampling.sigmas[done : done + 2])
        # A stochastic sampler adds fresh noise, which pinned tokens must not get in full. `free` is each token's
        # unpinned fraction.
        if pinned is not None and adds_noise(sampling.sampler):
            return self._step_by_token(sampling, sigma, next_sigma, free=1 - pinned.strength, generator=generator)
        return self._step(sampling, sigma, next_sigma, generator=generator)

    def _step(self, sampling: Sampling, sigma: Tensor, next_sigma: Tensor, *, generator: torch.Generator) -> Step:
        """Start a sampler step between two noise levels."""
        return start_sampler(
            sampling.sampler,
            self.x,
            sigma=sigma,
            next_sigma=next_sigma,
            memory=self.memory,
            draw_noise=lambda: _draw(self.x.shape, generator, dtype=self.x.dtype).to(self.x.device),
        )

    def _step_by_token(
        self, sampling: Sampling, sigma: Tensor, next_sigma: Tensor, *, free: Float[Tensor, "1 S 1"], generator: torch.Generator
    ) -> Step:
        """Step each token from its own noise level, so that completely pinned ones get no fresh noise."""
        velocity = yield Query(self.x, sigma)
        token_velocity = torch.where(free > 0, velocity / free, 0.0)
        return advance(self._step(sampling, sigma * free, next_sigma * free, generator=generator), velocity=lambda x, level: token_velocity)


@dataclass(frozen=True)
class JointState:
    """A request between two steps.

    - `video_stream`: the video's tokens, followed by any guide tokens.
    - `positions`: each token's start and end, in seconds and pixels.
    - `is_audio_only`: only the audio is wanted, so no pass lets it attend to the video.
    - `predicted_clean`: the clean video tokens that the last step predicted.
    - `block_cache`: the last full pass of each kind. It is kept with the option `cache`, or before a skipped pass.
    - `pass_inputs`: the inputs of each cached pass. Unlike the results, they are small enough for a checkpoint.
    """

    video_stream: Stream
    audio_stream: Stream
    done: int
    sampling: Sampling
    prompt_embeds: PromptEmbeds
    pinned: PinnedTokens | None
    pinned_audio: PinnedTokens | None
    positions: Float[Tensor, "1 3 S 2"]
    audio_positions: Float[Tensor, "1 1 L 2"]
    video: VideoShape
    loras: tuple[LoraUse, ...]
    noise_state: UInt8[Tensor, "N"]
    block_cache: Mapping[Pass, BlockResiduals] = field(default_factory=dict[Pass, BlockResiduals])
    pass_inputs: Mapping[Pass, PassInputs] = field(default_factory=dict[Pass, PassInputs])
    is_audio_only: bool = False
    predicted_clean: Float[Tensor, "1 S C"] | None = None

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
    def remembered(self) -> dict[Pass, Tensor]:
        """What the blocks have added to the video's tokens in the passes that are remembered for skipping."""
        return {kind: each.other_blocks[0] for kind, each in self.block_cache.items()}

    @property
    def generator(self) -> torch.Generator:
        generator = torch.Generator()
        generator.set_state(self.noise_state)
        return generator


@dataclass(frozen=True)
class InitialTokens:
    """The noisy tokens that a video starts from, in RAM, and the generator's state after them."""

    video_tokens: Float[Tensor, "1 S C"]
    audio_tokens: Float[Tensor, "1 L D"]
    pinned: PinnedTokens | None
    pinned_audio: PinnedTokens | None
    noise_state: UInt8[Tensor, "N"]


def draw_initial_tokens(call: Denoise | Refine, *, grid: LatentGrid, normalization: Normalization) -> InitialTokens:
    """Mix a call's given latents with its first noise. `normalization` is the audio's."""
    draft = cast(Latents, call.latents) if isinstance(call, Refine) else None
    generator = _generator(call.sampling.seed, draft)
    tokens, pinned = _pin_tokens(call, grid=grid, draft=draft)
    sigma = call.sampling.sigmas[0]
    x = _add_noise(tokens, pinned, sigma, generator=generator, on_grid=grid.shape_of(call.video) if _draws_on_grid(call) else None)
    pinned_audio = _pin_audio(call.audio_pins, length=grid.audio_tokens_of(call.video), normalization=normalization)
    if draft is None or draft.audio is None:
        audio = _draw_audio(grid.audio_tokens_of(call.video), generator=generator, on_grid=_draws_on_grid(call))
    else:
        clean = normalization.normalize(audio_tokens_of(draft.audio))
        audio = (sigma * _draw(clean.shape, generator, dtype=clean.dtype) + (1 - sigma) * clean).float()
    if pinned_audio is not None:
        audio = pinned_audio.clean * pinned_audio.strength + audio * (1 - pinned_audio.strength)
    return InitialTokens(x, audio, pinned, pinned_audio, generator.get_state())


def start_joint(
    call: Denoise | Refine,
    drawn: InitialTokens,
    *,
    grid: LatentGrid,
    positions: Float[Tensor, "1 3 S 2"],
    audio_positions: Float[Tensor, "1 1 L 2"],
) -> JointState:
    """Start a video on the device of its positions, which do not include guides."""
    device = positions.device
    coordinates = torch.cat([positions, *(guide_positions(guide, video=call.video, grid=grid).to(device) for guide in call.guides)], dim=2)
    return JointState(
        video_stream=Stream(drawn.video_tokens.to(device)),
        audio_stream=Stream(drawn.audio_tokens.to(device)),
        done=0,
        sampling=call.sampling,
        prompt_embeds=cast(PromptEmbeds, call.prompt_embeds).to(device),
        pinned=None if drawn.pinned is None else drawn.pinned.to(device),
        pinned_audio=None if drawn.pinned_audio is None else drawn.pinned_audio.to(device),
        positions=coordinates,
        audio_positions=audio_positions,
        video=call.video,
        loras=call.loras,
        noise_state=drawn.noise_state,
    )


def placeholder_video(video: VideoShape, *, grid: LatentGrid, tokens: int) -> VideoShape:
    """Return the size of a video with one row of `tokens` tokens, which the network needs beside audio without video."""
    return replace(video, height=grid.space, width=grid.space * tokens)


def start_audio(
    call: DenoiseAudio,
    *,
    grid: LatentGrid,
    positions: Float[Tensor, "1 3 S 2"],
    audio_positions: Float[Tensor, "1 1 L 2"],
    tokens: int,
) -> JointState:
    """Start an audio-only request. `positions` are those of `placeholder_video`, of which one frame with `tokens` tokens is used."""
    generator = torch.Generator().manual_seed(call.sampling.seed)
    # Drawn first, so that the audio depends only on the seed and not on the number of video tokens.
    audio = torch.randn((1, AUDIO_CHANNELS, grid.audio_tokens_of(call.video), AUDIO_BINS), generator=generator)
    images = torch.randn((1, tokens, grid.channels), generator=generator)
    return JointState(
        video_stream=Stream(images.to(positions.device)),
        audio_stream=Stream(audio_tokens_of(audio).to(positions.device)),
        done=0,
        sampling=replace(call.sampling, audio_guidance=call.sampling.guidance),
        prompt_embeds=cast(PromptEmbeds, call.prompt_embeds).to(positions.device),
        pinned=None,
        pinned_audio=None,
        positions=positions[:, :, :tokens],
        audio_positions=audio_positions,
        video=replace(placeholder_video(call.video, grid=grid, tokens=tokens), num_frames=1),
        loras=call.loras,
        noise_state=generator.get_state(),
        is_audio_only=True,
    )


def _generator(seed: int, draft: Latents | None) -> torch.Generator:
    generator = torch.Generator().manual_seed(seed)
    if draft is not None and draft.noise_state is not None:
        generator.set_state(draft.noise_state)
    return generator


def _draws_on_grid(call: Denoise | Refine) -> bool:
    return isinstance(call, Denoise) and not call.guides and all(pin.strength == 1 for pin in call.pins)


def _pin_tokens(call: Denoise | Refine, *, grid: LatentGrid, draft: Latents | None) -> tuple[Float[Tensor, "1 S C"], PinnedTokens | None]:
    """Return the clean tokens, first the video's, then the guides', and how they are pinned."""
    latents = torch.zeros(1, *grid.shape_of(call.video)) if draft is None else draft.video
    tokens = tokens_of(latents)
    guides = [tokens_of(cast(Latents, guide.latents).video).to(tokens.dtype) for guide in call.guides]
    tokens = torch.cat([tokens, *guides], dim=1)
    if not call.pins and not call.guides:
        return tokens, None
    clean = torch.zeros_like(tokens)
    strength = torch.zeros_like(tokens[:, :, :1])
    frame = latents.shape[3] * latents.shape[4]
    for pin in call.pins:
        first, end = pin.part or (0, None)
        values = tokens_of(cast(Latents, pin.latents).video[:, :, first:end]).to(tokens.dtype)
        start = grid.latent_frame(pin.frame) * frame
        span = slice(start, start + values.shape[1])
        tokens[:, span] = values
        clean[:, span] = values
        strength[:, span] = pin.strength
    start = tokens.shape[1] - sum(guide.shape[1] for guide in guides)
    for guide, values in zip(call.guides, guides, strict=True):
        span = slice(start, start + values.shape[1])
        clean[:, span] = values
        strength[:, span] = guide.strength
        start += values.shape[1]
    return tokens, PinnedTokens(strength, clean)


def _pin_audio(pins: tuple[AudioPin, ...], *, length: int, normalization: Normalization) -> PinnedTokens | None:
    if not pins:
        return None
    strength = torch.zeros(1, length, 1)
    clean = torch.zeros(1, length, AUDIO_CHANNELS * AUDIO_BINS)
    for pin in pins:
        audio = cast(Latents | AudioLatents, pin.sound).audio
        assert audio is not None, "pinned latents have audio"
        values = normalization.normalize(audio_tokens_of(audio.float()[:, :, slice(*pin.part)]))
        span = slice(pin.at, pin.at + values.shape[1])
        strength[:, span] = pin.strength
        clean[:, span] = values
    return PinnedTokens(strength, clean)


def _add_noise(
    tokens: Float[Tensor, "1 S C"],
    pinned: PinnedTokens | None,
    sigma: float,
    *,
    generator: torch.Generator,
    on_grid: tuple[int, int, int, int] | None,
) -> Float[Tensor, "1 S C"]:
    """Mix tokens and noise at `sigma`. Noise is drawn in the tokens' precision, the result is float32."""
    if on_grid is not None:
        noise = tokens_of(_draw((1, *on_grid), generator, dtype=torch.float32))
        return noise if pinned is None else pinned.clean * pinned.strength + noise * (1 - pinned.strength)
    noise = _draw(tokens.shape, generator, dtype=tokens.dtype)
    if pinned is None:
        return (sigma * noise + (1 - sigma) * tokens).float()
    level = (1.0 - pinned.strength) * sigma
    return (noise * level + tokens * (1 - level)).float()


def _draw_audio(length: int, *, generator: torch.Generator, on_grid: bool) -> Float[Tensor, "1 L D"]:
    if on_grid:
        return audio_tokens_of(_draw((1, AUDIO_CHANNELS, length, AUDIO_BINS), generator, dtype=torch.float32))
    return _draw((1, length, AUDIO_CHANNELS * AUDIO_BINS), generator, dtype=torch.float32)


def guide_positions(guide: Guide, *, video: VideoShape, grid: LatentGrid) -> Float[Tensor, "1 3 N 2"]:
    """Return the start and end of a guide's tokens in seconds and pixels. A smaller guide covers the same view."""
    _, frames, height, width = grid.shape_of(guide.video)
    steps = torch.meshgrid(*(torch.arange(n, dtype=torch.float32) for n in (frames, height, width)), indexing="ij")
    begin = torch.stack([step.flatten() for step in steps])
    scale = torch.tensor([grid.time, grid.space, grid.space], dtype=torch.float32)
    bounds = torch.stack([begin, begin + 1], dim=-1) * repeat(scale, "d -> d 1 1")
    bounds[0] = ((bounds[0] + 1 - grid.time).clamp(min=0) + guide.frame) / video.frame_rate
    bounds[1:] *= video.height // guide.video.height
    return bounds.unsqueeze(0)


def _draw(shape: tuple[int, ...] | torch.Size, generator: torch.Generator, *, dtype: torch.dtype) -> Tensor:
    """Draw standard normal noise on the CPU."""
    return torch.randn(tuple(shape), generator=generator, dtype=dtype)
