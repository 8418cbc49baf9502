"""Stand-ins for the packages behind diffusers' attention backends, which need a GPU. diffusers' own code calls them, and refuses masks."""

import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import torch.nn.functional as F
from diffusers.models import attention_dispatch
from torch import Tensor

from aiprod_components.architectures.hf import attention
from aiprod_components.kernels import attention as kernel

EQUAL = {"native": 1.0, "flash3": 1.0, "flash4": 1.0, "flash": 1.0, "xformers": 1.0, "sage": 1.0}


@contextmanager
def pretend_backends(seconds: Mapping[str, float] = EQUAL) -> Iterator[Counter[str]]:
    """Install all packages, which take these `seconds` when they are timed. Yield how often each is called."""
    calls = Counter[str]()

    def attend(name: str, q: Tensor, k: Tensor, v: Tensor) -> Tensor:
        calls[name] += 1
        return F.scaled_dot_product_attention(*(each.transpose(1, 2) for each in (q, k, v))).transpose(1, 2)

    def xformers(q: Tensor, k: Tensor, v: Tensor, mask: Tensor | None, *_: Any) -> Tensor:
        assert mask is None, "diffusers expands it to tokens x tokens"
        return attend("xformers", q, k, v)

    def flash4(q: Tensor, k: Tensor, v: Tensor, *, softmax_scale: float | None = None) -> tuple[Tensor, None]:
        assert softmax_scale is None
        return attend("flash4", q, k, v), None

    packages = {  # as AIPROD v2 calls them, without diffusers
        "flash_attn": SimpleNamespace(flash_attn_func=partial(attend, "flash")),
        "flash_attn_interface": SimpleNamespace(flash_attn_func=partial(attend, "flash3")),
        "flash_attn.cute": SimpleNamespace(flash_attn_func=flash4),
        "sageattention": SimpleNamespace(sageattn=lambda q, k, v, tensor_layout: attend("sage", q, k, v)),
        "xformers.ops": SimpleNamespace(memory_efficient_attention=partial(attend, "xformers")),
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(kernel, "import_module", packages.__getitem__)
        patch.setitem(sys.modules, "flash_attn.cute", packages["flash_attn.cute"])
        patch.setattr(attention_dispatch, "flash_attn_func", lambda q, k, v, **_: attend("flash", q, k, v))
        patch.setattr(attention_dispatch, "_wrapped_flash_attn_3", lambda q, k, v, **_: (attend("flash3", q, k, v), None))
        patch.setattr(attention_dispatch, "sageattn", lambda q, k, v, **_: attend("sage", q, k, v))
        patch.setattr(attention_dispatch, "xops", SimpleNamespace(memory_efficient_attention=xformers))
        patch.setattr(attention_dispatch, "_check_attention_backend_requirements", lambda backend: None)
        patch.setattr(kernel, "time_backends", lambda backends, device, dtype: {name: seconds[name] for name in backends})
        attention._fastest.cache_clear()
        try:
            yield calls
        finally:
            attention._fastest.cache_clear()
