"""Double the height and width of LTX-2's video latents, or their frame rate. Audio latents pass through unchanged."""

from typing import cast

import torch

from aiprod_components.architectures.ltx2.family import COMPONENT_FOLDERS, LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization
from aiprod_components.calls import Upsample
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import Latents


class LTX2Upsampler:
    """The upsampler stage, with the spatial upsampler and the temporal upsampler as far as the model has them."""

    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        # If the model has neither, try the spatial one, so that loading reports the missing weights.
        networks = [name for name in ("upsampler", "temporal_upsampler") if family.has(name)] or ["upsampler"]
        self._networks = {name: load_shared(family, "upsampler", COMPONENT_FOLDERS[name], device=device) for name in networks}
        self._normalization = Normalization.of_video(family, device=device)
        self._dtype = family.dtype
        self._device = device

    @torch.inference_mode()
    def run(self, call: Upsample, progress: Progress) -> Latents:
        """Upsample latents. The network works on latents without normalization, like the VAE."""
        latents = cast(Latents, call.latents)
        raw = self._normalization.denormalize(latents.video.to(self._device)).to(self._dtype)
        video = self._normalization.normalize(self._networks[call.network](raw)).cpu()
        progress.advance(1, 1)
        return Latents(video, latents.audio, latents.noise_state)
