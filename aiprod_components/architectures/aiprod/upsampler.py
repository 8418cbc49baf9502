"""Change the resolution or frame rate of latents with the upsampler networks of AIPROD v2."""

from typing import cast

import torch
from torch import nn

from aiprod_components.calls import Upsample
from aiprod_components.families.base import Family
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import Latents

# The network that doubles height and width. It is loaded when the stage starts; other upsamplers are loaded at first use.
DEFAULT_UPSAMPLER = "upsampler"


class Upsampler:
    """The upsampler stage: runs the network that a call names on the video latents, and passes the audio latents through."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._family = family
        self._device = device
        self._networks: dict[str, nn.Module] = {}
        self._network(DEFAULT_UPSAMPLER)  # load it now

    @torch.inference_mode()
    def run(self, call: Upsample, progress: Progress) -> Latents:
        latents = cast(Latents, call.latents)
        video = self._network(call.network)(latents.video.to(self._device)).cpu()
        progress.advance(1, 1)  # the whole call is a single step, which is now done
        return Latents(video, latents.audio)

    def _network(self, name: str) -> nn.Module:
        """Return the network of this name, and load it if necessary. Models in one process share identical networks."""
        if name not in self._networks:
            stage = "upsampler"
            self._networks[name] = load_shared(self._family, stage, name, device=self._device)
        return self._networks[name]
