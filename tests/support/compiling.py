"""Let torch.compile capture graphs and run them as they are: a C++ compiler takes half a minute for each."""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import torch
from torch import nn
from torch._dynamo.utils import counters

from aiprod_components.architectures.diffusers import sequence, sparse_attention, wan_blocks
from aiprod_components.architectures.hf import attention, flash4, fused_blocks, processors, token_shards
from aiprod_components.architectures.ltx2 import blocks
from aiprod_components.kernels import float8, fused, tokens
from aiprod_components.lora import files, hooks, weight_changes

# Our code that compiled blocks run.
IN_BLOCKS = (
    *(attention, processors, sequence, token_shards, files, hooks, weight_changes),
    *(float8, fused, tokens, fused_blocks, wan_blocks, blocks, sparse_attention, flash4),
)


@contextmanager
def captured_only(backend: str = "eager") -> Iterator[None]:
    compile_module = nn.Module.compile
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(nn.Module, "compile", lambda module, **options: compile_module(module, backend=backend, **options))
        _drop_type_checks(patch)
        torch._dynamo.reset()
        counters.clear()
        yield
        torch._dynamo.reset()


def _drop_type_checks(patch: pytest.MonkeyPatch) -> None:
    """Take off the checks that tests put on every function: the compiler cannot trace them."""
    for kernel in fused.KERNELS.values():
        patch.setattr(kernel, "plain", inspect.unwrap(kernel.plain))
    for module in IN_BLOCKS:
        classes = [each for each in vars(module).values() if inspect.isclass(each) and each.__module__ == module.__name__]
        for owner in (module, *classes):
            for name, function in list(vars(owner).items()):
                if inspect.isfunction(function) and "jaxtyping" in function.__code__.co_filename:
                    patch.setattr(owner, name, inspect.unwrap(function))
