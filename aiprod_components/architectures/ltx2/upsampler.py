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
    """The upsampler stage. It loads the spatial upsampler, the temporal upsampler or both, depending on which the model has."""

    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        # If the model has neither, try the spatial one, so that loading reports the missing weights.
        networks = [name for name in ("upsampler", "temporal_upsampler") if family.has(name)] or ["upsampler"]
        # In `load_shared`, "upsampler" is the stage's name, and the next argument is the network's subfolder.
        self._networks = {name: load_shared(family, "upsampler", COMPONENT_FOLDERS[name], device=device) for name in networks}
        self._normalization = Normalization.of_video(family, device=device)
        self._dtype = family.dtype
        self._device = device

    @torch.inference_mode()
    def run(self, call: Upsample, progress: Progress) -> Latents:
        """Upsample latents. Stages exchange normalized latents, but the network takes and returns the VAE's raw latents."""
        latents = cast(Latents, call.latents)
        raw = self._normalization.denormalize(latents.video.to(self._device)).to(self._dtype)
        video = self._normalization.normalize(self._networks[call.network](raw)).cpu()
        progress.advance(1, 1)
        return Latents(video, latents.audio, latents.noise_state)
