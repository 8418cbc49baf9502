"""Decode latents with a model's own VAE, and encode the frames piece by piece."""

from collections.abc import Iterator
from typing import Any, cast

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.calls import DecodeVideo
from aiprod_components.stages.base import Progress
from aiprod_components.stages.video_file import Pixels, in_bytes, make_video
from aiprod_components.tensors import TensorTree
from aiprod_components.values import Video
from aiprod_components.watermarks import make_watermark

WHOLE = 81 * 480 * 832  # pixels of a video that is decoded in one piece with `tiling: auto`


class DiffusersVAEDecoder:
    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        self._vae: Any = load_part(family, "vae").to(device)
        self._device, self._tiling = device, family.options.tiling
        self._watermark = None if family.watermark is None else make_watermark(family.watermark)

    @torch.no_grad()
    def run(self, call: DecodeVideo, progress: Progress) -> Video:
        return make_video(self.frames(call, progress), call, watermark=self._watermark)

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, a few at a time."""
        (clip,) = call.clips
        decoded = self._decode(cast(TensorTree, clip), pixels=call.video.pixels)
        # From an even number of latent frames, CogVideoX makes four frames of the first, which stands for one.
        yield from in_bytes(decoded[:, :, -call.video.num_frames :])
        progress.advance(1, 1)

    def _decode(self, latents: TensorTree, *, pixels: int) -> Float[Tensor, "1 3 T H W"]:
        """Return frames with values from about -1 to 1."""
        if self._tiling == "always" or (self._tiling == "auto" and pixels > WHOLE):
            self._vae.enable_tiling()
        else:
            self._vae.disable_tiling()
        args, kwargs = latents.open(self._device)
        decoded = self._vae.decode(*args, **kwargs)[0]
        return decoded if decoded.ndim == 5 else decoded.unsqueeze(2)
