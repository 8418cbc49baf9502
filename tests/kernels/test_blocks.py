"""Fused kernels compute what their plain forms do, and are used only where they work. Triton's interpreter runs them on a CPU."""

import sys
from concurrent.futures import ProcessPoolExecutor

import pytest
import torch

from aiprod_components.kernels import blocks
from aiprod_components.kernels.blocks import modulated, works
from tests.forked import forked_after


@pytest.mark.skipif(sys.platform != "linux", reason="Triton is built for Linux only")
def test_fused_operations_are_found_and_are_those_of_their_plain_forms():
    with ProcessPoolExecutor(1, mp_context=forked_after("tests.kernels.interpreted")) as process:
        found, differences = process.submit(_interpreted).result()
    assert all(found.values()) and max(differences) < 1e-5


def _interpreted() -> tuple[dict[str, bool], list[float]]:
    from tests.kernels.interpreted import kernels_found, largest_differences  # which only the other process may import

    return kernels_found(), largest_differences()


def test_without_a_compiler_the_plain_form_is_used(monkeypatch: pytest.MonkeyPatch):
    def fail(*_: object) -> torch.Tensor:
        raise RuntimeError("no C compiler")

    monkeypatch.setattr(blocks, "WITH_TRITON", ("cpu",))
    monkeypatch.setattr(blocks, "find_spec", lambda name: True)
    monkeypatch.setattr(blocks, "kernel", lambda name: fail)
    works.cache_clear()
    x = torch.randn(1, 2, 8)
    with torch.no_grad():
        torch.testing.assert_close(modulated(x, x, x), blocks.plain_norm(x) * (1 + x) + x)
    works.cache_clear()
