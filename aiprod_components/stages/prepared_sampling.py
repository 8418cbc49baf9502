"""Prepare a denoiser's call on the CPU while it waits for the GPU: read its LoRAs, draw its initial noise, and estimate its memory."""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from torch import nn

from aiprod_components.calls import Denoise, DenoiseAudio, Pause, Refine, Sample
from aiprod_components.families.base import Family
from aiprod_components.kernels.nvfp4 import Nvfp4Linear
from aiprod_components.lora.files import Lora
from aiprod_components.stages.base import Progress
from aiprod_components.stages.lora_cache import lora_cache_of

FLOAT32_BYTES = 4
# A transformer block's peak memory, as a multiple of its widest activation tensor.
# At the peak, the block holds two copies of that tensor and several narrower tensors.
BLOCK_PEAK_FACTOR = 4


@dataclass(frozen=True)
class PreparedSampling:
    """Holds a call together with what was prepared for it on the CPU."""

    call: Any
    initial_noise: Any = None  # in the architecture's own form; None if it was not drawn in advance
    loras: tuple[Lora, ...] = ()  # these references keep the call's LoRAs in RAM

    @classmethod
    def of(cls, call: Any) -> "PreparedSampling":
        """Wrap a call, unless it is already prepared."""
        return call if isinstance(call, cls) else cls(call)


class PreparesSampling:
    """The base class of denoisers and refiners. It implements `PreparingStage` and `SizedStage` (`base.py`) for them."""

    _family: Any
    _token_bytes: int  # GPU memory that one token needs in a forward pass, from `count_token_bytes`
    _incoming_weight_bytes = 0.0  # GPU memory for offloaded weights while they are copied in

    def working_bytes(self, call: Any) -> float:
        """Estimate a call's peak GPU memory in addition to the weights: activations, LoRAs, and weights being copied in."""
        sampling_call = call.call if isinstance(call, Pause) else call  # a `Pause` wraps a call, to run only its first sampler steps
        family: Family = self._family
        lora_bytes = lora_cache_of(family).gpu_bytes_of(sampling_call.loras) if sampling_call.loras else 0
        activation_bytes = self._token_bytes * sampling_call.work(family.grid).tokens * self._rows_at_once(sampling_call)
        return activation_bytes + lora_bytes + self._incoming_weight_bytes

    def _rows_at_once(self, call: Any) -> int:
        """Return the call's largest batch size. Each guidance pass, such as the one with the negative prompt, is one row."""
        if isinstance(call, Denoise | DenoiseAudio | Refine):
            return max(len(call.sampling.passes_at(sigma)) for sigma in call.sampling.sigmas)
        return call.passes if isinstance(call, Sample) else 1

    def prepared_bytes(self, call: Any) -> int:
        """Estimate the RAM of a prepared call: its noise, and the LoRAs that are not cached yet."""
        family: Family = self._family
        noise = FLOAT32_BYTES * math.prod(family.grid.shape_of(call.video)) if _starts_video(call) else 0
        return noise + (lora_cache_of(family).unread_bytes(call.loras) if call.loras else 0)

    def prepare(self, call: Any, progress: Progress) -> PreparedSampling:
        loras: list[Lora] = []
        for use in call.loras:
            loras += lora_cache_of(self._family).read_ahead([use])
            progress.advance(0, 1)
        return PreparedSampling(call, self._draw_noise(call) if _starts_video(call) else None, tuple(loras))

    def _draw_noise(self, call: Any) -> Any:
        """Return what `start` would draw on the CPU, where noise is the same for every device."""
        raise NotImplementedError


def count_token_bytes(networks: Iterable[nn.Module]) -> int:
    """Estimate the bytes that a token takes while it passes these transformers. Narrower weights compute in 16 bits."""
    layers = [layer for network in networks for layer in network.modules()]
    weights = (weight for layer in layers for weight in layer.parameters(recurse=False) if weight.ndim == 2)
    by_weights = [weight.shape[1] * max(weight.element_size(), 2) for weight in weights]
    packed = [2 * layer.in_features for layer in layers if isinstance(layer, Nvfp4Linear)]  # whose weight has half as many columns
    return BLOCK_PEAK_FACTOR * max(by_weights + packed)


def _starts_video(call: Any) -> bool:
    return isinstance(call, Denoise | Refine | Sample)
