"""Decode latents to frames with the VAE of AIPROD v2, a few frames at a time.

A long video is generated as several overlapping "clips". A "piece" is the few frames that the VAE decodes at a time.
"""

from collections.abc import Iterator, Sequence
from typing import Any, cast, overload

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.calls import DecodeClip, DecodeVideo
from aiprod_components.calls.films import FilmCall
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.devices.vae_memory import NO_BUDGET
from aiprod_components.families.base import Family
from aiprod_components.media.frames import resized, to_bytes
from aiprod_components.models.tiling import choose_tiling, count_chunks, decode_stream, working_bytes
from aiprod_components.stages.base import Progress, finish_in_this_thread
from aiprod_components.stages.frame_memory import to_host
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.vae_memory import memory_budget_of
from aiprod_components.stages.video_file import Pixels
from aiprod_components.tensors import DecodedClip, Latents
from aiprod_components.values import Video


class VAEDecoder(VideoDecoder):
    """The VAE decoder stage. `VideoDecoder` encodes the frames into a file; this class supplies the frames."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        super().__init__(family, device=device)
        self._grid = family.grid
        self._enlarges_drafts = not family.sampling.refinement_sigmas
        self._vae: Any = load_shared(family, "vae_decoder", "vae", device=device)
        # The VAE decodes large frames in tiles, whose size follows from the GPU memory that it may use (the budget).
        # The option `reference` fixes the tile size instead.
        self._budget = NO_BUDGET if cast(BackboneOptions, family.options).reference else memory_budget_of(family, device)

    @overload
    def run(self, call: DecodeVideo, progress: Progress) -> Video: ...

    @overload
    def run(self, call: EncodePart, progress: Progress) -> StreamPart: ...

    @overload
    def run(self, call: DecodeClip, progress: Progress) -> DecodedClip: ...

    def run(self, call: DecodeVideo | DecodeClip | EncodePart, progress: Progress) -> Video | DecodedClip | StreamPart:
        # `compute` may return an unfinished result, whose remaining work a replica would give to a host thread.
        return finish_in_this_thread(self.compute(call, progress))

    def compute(self, call: DecodeVideo | DecodeClip | EncodePart | FilmCall[Any], progress: Progress) -> Any:
        return self._decode_clip(call, progress) if isinstance(call, DecodeClip) else super().compute(call, progress)

    @torch.inference_mode()
    def _decode_clip(self, call: DecodeClip, progress: Progress) -> DecodedClip:
        """Decode one clip of a long video, and return two selections of its frames.

        The frames to show are uint8, and lack the first `call.repeated` frames, which overlap the previous clip.
        The last `call.tail` frames, from which the next clip starts, stay floats.
        """
        # Drop no frames while decoding. The overlap is cut off below.
        pieces = self._decode([cast(Latents, call.latents)], progress, repeated=0, overlap=0)
        frames = torch.cat([piece.cpu() for piece in pieces], dim=2)
        return DecodedClip(to_bytes(frames[:, :, call.repeated :]), frames[:, :, -call.tail :].clone())

    def decoding_bytes(self, call: DecodeVideo | DecodeClip) -> float:
        """Estimate the working memory that decoding takes."""
        if isinstance(call, DecodeVideo) and len(call.decoded) == len(call.clips):  # all clips are decoded already; only encoding is left
            return 0.0
        latent_size = self._grid.shape_of(call.video)[1:]  # frames, height and width
        return working_bytes(self._budget, self._vae, latent_size)

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames. A model without stage 2 sends its drafts, which are enlarged here."""
        height, width = call.video.height, call.video.width
        for piece in super().frames(call, progress):
            if not self._enlarges_drafts or piece.shape[2:4] == (height, width):
                yield piece
            elif piece.shape[1]:
                yield resized(piece[0], height=height, width=width)[None]

    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        yield from (cast(DecodedClip, clip).pixels for clip in call.decoded)
        clips = [cast(Latents, clip) for clip in call.clips[len(call.decoded) :]]
        pieces = self._decode(clips, progress, repeated=call.overlap if call.decoded else 0, overlap=call.overlap)
        yield from map(to_host, map(to_bytes, pieces))  # rounded on the device, so that only bytes are copied

    def _decode(
        self, latents: Sequence[Latents], progress: Progress, *, repeated: int, overlap: int
    ) -> Iterator[Float[Tensor, "1 3 t H W"]]:
        """Yield the frames of clips piece by piece, without the `repeated` first of the first clip and the `overlap` of each later one."""
        clips = [clip.video for clip in latents]
        tilings = [choose_tiling(self._budget, self._vae, clip.shape[3], clip.shape[4]) for clip in clips]
        total = sum(count_chunks(clip.shape[2], tiling=tiling) for clip, tiling in zip(clips, tilings, strict=True))
        done = 0
        for clip, tiling in zip(clips, tilings, strict=True):
            for frames in decode_stream(self._vae, clip.to(self._device), tiling=tiling):
                yield frames[:, :, repeated:]
                repeated = max(repeated - frames.shape[2], 0)
                done += 1
                progress.advance(done, total)
            repeated = overlap
