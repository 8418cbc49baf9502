"""Define the audio stream, which runs beside the video backbone, so that both predict their velocities together.

Audio has a small backbone of its own, without convolutions. After each of its blocks, audio and video exchange features between
tokens of the same time. The video backbone knows nothing of this, so its weights, its LoRAs and silent videos are unchanged.

    video ─── … ──── attention block ──●── attention block ──●── convolution blocks ── velocity
                                       ↕                     ↕
    audio ────────── attention block ──●── attention block ──●── velocity

Which tokens exchange features is fixed by their times, and is not learned. Attention between the streams would first have
to learn which moments belong together. It would need many times longer to learn the sound of a bouncing object.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, Int
from torch import Tensor, nn

from aiprod_components.diffusion.positions import audio_positions
from aiprod_components.kernels.blocks import plain_norm
from aiprod_components.models.aiprod_v2.backbone import BlockInputs, Context, HybridBackbone, Tokens, patch_grid
from aiprod_components.models.configs import AudioStreamConfig

POOLED_SIDE = 4  # frames of any size are pooled to POOLED_SIDE x POOLED_SIDE cells for the audio stream
NUM_SINUSOIDS = 4  # number of sinusoids that encode the time between an audio latent and its nearest latent frame
HALF_PERIOD_SECONDS = 0.25  # half the period of the slowest of these sinusoids; each further one is twice as fast


class Velocities(NamedTuple):
    """The predicted velocities of the video (G tokens of C channels) and of the audio (L latents of A channels)."""

    video: Float[Tensor, "B G C"]
    audio: Float[Tensor, "B L A"]


class TimeAlignment(NamedTuple):
    """Aligns the two streams in time. L is the number of audio latents, and T the number of latent frames."""

    nearest_frames: Int[Tensor, " L"]  # for each audio latent, the index of the nearest latent frame
    offset_embedding: Float[Tensor, "L F"]  # its time offset from that frame, as F values: a cosine and a sine for each sinusoid
    nearest_audio: Int[Tensor, " T"]  # for each latent frame, the index of the nearest audio latent

    @classmethod
    def of(cls, tokens: Tokens, audio: Tokens) -> "TimeAlignment":
        """Align video tokens and audio tokens. The first sample's times are used, since all samples of a batch have the same."""
        t, h, w = tokens.grid
        # `positions` is indexed by sample, token and axis; axis 0 is the time. Take each latent frame's first token.
        frame_times = tokens.positions[0, : t * h * w : h * w, 0]
        audio_times = audio.positions[0, :, 0]
        offsets = audio_times[:, None] - frame_times  # L x T, in seconds
        frames = offsets.abs().argmin(dim=1)
        # For each audio latent, the phase of each sinusoid at the latent's offset from its nearest frame.
        angles = (
            math.pi
            / HALF_PERIOD_SECONDS
            * offsets.gather(1, frames[:, None])
            * 2.0 ** torch.arange(NUM_SINUSOIDS, device=audio_times.device)
        )
        return cls(frames, torch.cat([angles.cos(), angles.sin()], dim=1), offsets.abs().argmin(dim=0))


class VideoToAudioBridge(nn.Module):
    """The bridge from video to audio: updates each audio latent from the nearest latent frame and that frame's two neighbours.

    Its output is zero before training.
    """

    def __init__(self, width: int, video_width: int, *, inner: int) -> None:
        super().__init__()
        self.cells = nn.Linear(video_width, inner // 4)
        self.frames = nn.Conv1d(POOLED_SIDE**2 * (inner // 4), inner, 3, padding=1)
        self.moment = nn.Linear(inner + 2 * NUM_SINUSOIDS, 2 * inner)
        self.out = nn.Linear(2 * inner, width)
        nn.init.zeros_(self.out.weight)
        nn.init.zeros_(self.out.bias)

    def forward(self, x: Float[Tensor, "B N V"], grid: tuple[int, int, int], alignment: TimeAlignment) -> Float[Tensor, "B L W"]:
        t, h, w = grid
        cells = rearrange(self.cells(plain_norm(x[:, : t * h * w])), "b (t h w) c -> (b t) c h w", t=t, h=h, w=w)
        raster = rearrange(F.adaptive_avg_pool2d(cells, POOLED_SIDE), "(b t) c h w -> b (c h w) t", t=t)
        seen = F.gelu(self.frames(raster)).transpose(1, 2)[:, alignment.nearest_frames]
        return self.out(F.gelu(self.moment(torch.cat([seen, alignment.offset_embedding.expand(len(x), -1, -1)], dim=-1))))


class AudioToVideoBridge(nn.Module):
    """The bridge from audio to video: updates each frame's tokens from the audio latents around that frame's time.

    Its output is zero before training.
    """

    def __init__(self, width: int, audio_width: int, *, inner: int) -> None:
        super().__init__()
        self.sounds = nn.Conv1d(audio_width, inner, 7, padding=3)
        self.out = nn.Linear(inner, width)
        nn.init.zeros_(self.out.weight)
        nn.init.zeros_(self.out.bias)

    def forward(
        self, s: Float[Tensor, "B L W"], grid: tuple[int, int, int], alignment: TimeAlignment, *, count: int
    ) -> Float[Tensor, "B N V"]:
        """Return the update for `count` tokens; those after the grid's get none."""
        t, h, w = grid
        heard = self.out(F.gelu(self.sounds(plain_norm(s).transpose(1, 2))).transpose(1, 2))[:, alignment.nearest_audio]
        return F.pad(heard.repeat_interleave(h * w, dim=1), (0, 0, 0, count - t * h * w))


class SoundStream(nn.Module):
    """The audio backbone (`sound`) and its bridges to the video backbone. `sound` by itself generates audio without video."""

    def __init__(self, config: AudioStreamConfig) -> None:
        super().__init__()
        self.config = config
        video_width = config.video_width
        audio_width = config.sound.width
        inner = config.bridge_width
        blocks = range(config.sound.attention_blocks)
        self.sound = HybridBackbone(config.sound)
        self.look = nn.ModuleList([VideoToAudioBridge(audio_width, video_width, inner=inner) for _ in blocks])
        self.listen = nn.ModuleList([AudioToVideoBridge(video_width, audio_width, inner=inner) for _ in blocks])

    def forward(
        self,
        backbone: HybridBackbone,
        tokens: Tokens,
        audio: Tokens,
        context: Context,
        self_attention_scales: Float[Tensor, "B K"] | None = None,
        joined: Float[Tensor, " B"] | None = None,
        hears: bool = True,
    ) -> Velocities:
        """Predict the velocities of both streams, with `backbone` for the video.

        `joined` weights what the streams take from each other, by sample (None: all of it). `hears` is whether audio feeds the video.
        """
        x, shared = backbone.begin(tokens, context)
        s, own = self.sound.begin(audio, context)
        x = backbone.relate(0, x, shared, self_attention_scales)
        s = self.sound.relate(0, s, own, self.scales_of(self_attention_scales))
        x, s = self.after_first(backbone, (x, s), (shared, own), TimeAlignment.of(tokens, audio), self_attention_scales, joined, hears)
        return Velocities(backbone.end(x, shared), self.sound.end(s, own))

    def scales_of(self, self_attention_scales: Float[Tensor, "B K"] | None) -> Float[Tensor, "B k"] | None:
        """Return the weights of self-attention for the audio's blocks, which are beside the video's last ones."""
        return None if self_attention_scales is None else self_attention_scales[:, -len(self.look) :]

    def after_first(
        self,
        backbone: HybridBackbone,
        streams: Sequence[Tensor],
        shared_by_stream: Sequence[BlockInputs],
        alignment: TimeAlignment,
        self_attention_scales: Float[Tensor, "B K"] | None,
        joined: Float[Tensor, " B"] | None,
        hears: bool,
    ) -> tuple[Tensor, Tensor]:
        """Apply all that follows the first block of the video and that of the audio, to `streams` in this order."""
        x, s = streams
        shared, own = shared_by_stream
        weight = 1.0 if joined is None else joined[:, None, None]
        scales = self.scales_of(self_attention_scales)
        alone = len(backbone.attention_blocks) - len(self.look)  # video blocks before the audio's first
        for index in range(len(backbone.attention_blocks)):
            x = backbone.relate(index, x, shared, self_attention_scales) if index else x
            if (beside := index - alone) >= 0:
                s = self.sound.relate(beside, s, own, scales) if beside else s
                seen = self.look[beside](x, shared.grid, alignment)
                x = x + weight * self.listen[beside](s, shared.grid, alignment, count=x.shape[1]) if hears else x
                s = s + weight * seen
        return backbone.convolve(x, shared), self.sound.convolve(s, own)

    @torch.no_grad()
    def watch(self, backbone: HybridBackbone, tokens: Tokens, context: Context) -> list[Float[Tensor, "B N V"]]:
        """Return the video features for the audio stream, with no feedback from it. This needs neither video velocity nor gradients."""
        x, shared = backbone.begin(tokens, context)
        seen: list[Tensor] = []
        for index in range(len(backbone.attention_blocks)):
            x = backbone.relate(index, x, shared)
            seen.append(x)
        return seen[-len(self.look) :]

    def follow(
        self,
        seen: list[Float[Tensor, "B N V"]],
        tokens: Tokens,
        audio: Tokens,
        context: Context,
        joined: Float[Tensor, " B"] | None = None,
        *,
        patch: int = 1,
    ) -> Float[Tensor, "B L A"]:
        """Predict the audio for what `watch` returned of a backbone with this `patch`."""
        s, own = self.sound.begin(audio, context)
        alignment = TimeAlignment.of(tokens, audio)
        weight = 1.0 if joined is None else joined[:, None, None]
        for index, x in enumerate(seen):
            s = self.sound.relate(index, s, own)
            s = s + weight * self.look[index](x, patch_grid(tokens.grid, patch), alignment)
        return self.sound.end(self.sound.convolve(s, own), own)


def audio_tokens_of(values: Float[Tensor, "B L A"], *, levels: Float[Tensor, "B L"], rate: float) -> Tokens:
    """Turn audio latents, of which there are `rate` in a second, into tokens."""
    positions = audio_positions(values.shape[1], rate=rate).to(values.device)
    return Tokens(values, levels, positions.expand(len(values), -1, -1), (values.shape[1], 1, 1))
