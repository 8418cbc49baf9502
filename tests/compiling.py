"""Let torch.compile capture graphs and run them as they are: a C++ compiler takes half a minute for each."""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import torch
from torch import nn
from torch._dynamo.utils import counters

from aiprod_components.models import lora_fuser


@contextmanager
def captured_only() -> Iterator[None]:
    compile_module = nn.Module.compile
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(nn.Module, "compile", lambda module, **options: compile_module(module, backend="eager", **options))
        patch.setattr(lora_fuser, "_add", inspect.unwrap(lora_fuser._add))  # the tests' checks of types would break the graph
        torch._dynamo.reset()
        counters.clear()
        yield
        torch._dynamo.reset()
