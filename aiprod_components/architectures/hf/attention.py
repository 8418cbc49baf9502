"""Choose one of diffusers' attention backends, and set it on the layers of one transformer.

A transformer's own `set_attention_backend` is not used: it also changes the default backend of the whole process,
which would affect every other model there.
"""

from functools import cache, partial
from typing import Any

import torch
from diffusers.models.attention import AttentionModuleMixin
from diffusers.models.attention_dispatch import AttentionBackendName, dispatch_attention_fn
from torch import Tensor, nn

from aiprod_components.architectures.hf.flash4 import attend_flash4, use_flash4
from aiprod_components.architectures.hf.processors import replacement_processor
from aiprod_components.families.options import AUTO
from aiprod_components.kernels.attention import backend_works, fastest, unusable_backend
from aiprod_components.kernels.attention_backends import ATTENTIONS, FLASH4, NATIVE

# The keyword arguments through which an attention layer may receive a mask. Passed by position, a mask is the third
# argument.
MASK_ARGUMENTS = ("attention_mask", "encoder_hidden_states_mask")


def choose_attention(option: str, device: torch.device, *, dtype: torch.dtype) -> str:
    """Return the key in `ATTENTIONS` of the backend that the user's option `attention` selects.

    `auto` selects the fastest backend that does not quantize its inputs. Raises ConfigError if the named backend does
    not work on the device.
    """
    if option == AUTO:
        return _fastest(device, dtype)
    if option != NATIVE and not backend_works(partial(attend, option), device, dtype=dtype):
        raise unusable_backend(option, device)
    return option


@cache
def _fastest(device: torch.device, dtype: torch.dtype) -> str:
    return fastest({name: partial(attend, name) for name, backend in ATTENTIONS.items() if not backend.lossy}, device, dtype=dtype)


def attend(name: str, q: Tensor, k: Tensor, v: Tensor) -> Tensor:
    """Compute attention over B x tokens x heads x width with a backend of `ATTENTIONS`."""
    if name == FLASH4:
        return attend_flash4(q, k, v)
    return dispatch_attention_fn(q, k, v, backend=AttentionBackendName(ATTENTIONS[name].name))


def use_attention(transformer: nn.Module, name: str, *, device: torch.device, has_graphs: bool = False) -> None:
    """Make a transformer use a backend of `ATTENTIONS`. Calls with a mask or with gradients still use PyTorch's attention.

    `has_graphs` means that the transformer will be captured in CUDA graphs.
    """
    # In diffusers, each attention layer has a `processor`: the object that computes its attention.
    layers: list[Any] = [layer for layer in transformer.modules() if hasattr(layer, "processor")]
    for layer in layers:
        if name == FLASH4:
            use_flash4(layer)
        # Some of diffusers' processors are replaced by ours (see `processors.py`), which take the backend directly.
        if (processor := replacement_processor(layer.processor, name, device=device, has_graphs=has_graphs)) is not None:
            layer.processor = processor  # Mochi's layer has no `set_processor`
            continue
        _set_backend(layer, name)
        if name != NATIVE:
            layer.register_forward_pre_hook(partial(_choose_for_call, name), with_kwargs=True)


def _choose_for_call(name: str, layer: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
    """Set a layer's backend before each call: PyTorch's own if the call has a mask or needs gradients, else `name`.

    Qwen-Image and Z-Image pass a mask only when a prompt is padded. The other backends are checked only on forward
    passes.
    """
    masks = [*args[2:3], *(kwargs.get(key) for key in MASK_ARGUMENTS)]
    is_masked = any(mask is not None for mask in masks)
    _set_backend(layer, NATIVE if is_masked or torch.is_grad_enabled() else name)


def _set_backend(layer: Any, name: str) -> None:
    AttentionModuleMixin.set_attention_backend(layer, ATTENTIONS[name].name)  # older layers lack the method, but have a processor
