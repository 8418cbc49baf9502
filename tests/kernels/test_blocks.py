"""Fused kernels compute what their plain forms do, and are used only where they work. Triton's interpreter runs them on a CPU."""

import sys
from concurrent.futures import ProcessPoolExecutor

import pytest
import torch

from aiprod_components.kernels import blocks, fused
from tests.forked import forked_after


@pytest.mark.skipif(sys.platform != "linux", reason="Triton is built for Linux only")
def test_fused_operations_are_found_and_are_those_of_their_plain_forms():
    with ProcessPoolExecutor(1, mp_context=forked_after("tests.kernels.interpreted")) as process:
        faults, errors = process.submit(_interpreted).result()
    assert set(faults.values()) == {None}, faults
    assert all(0 < error < 1e-5 for error in errors), errors


def _interpreted() -> tuple[dict[str, str | None], list[float]]:
    from tests.kernels.interpreted import backbone_errors, faults  # which only the other process may import

    return faults(), backbone_errors()


def test_without_a_compiler_the_plain_form_is_used(monkeypatch: pytest.MonkeyPatch):
    def fail(*_: object) -> torch.Tensor:
        raise RuntimeError("no C compiler")

    monkeypatch.setattr(fused, "WITH_TRITON", ("cpu",))
    monkeypatch.setattr(fused, "resolve_name", lambda name: fail)
    monkeypatch.setattr(blocks.modulated, "_works", {})
    x = torch.randn(1, 2, 8)
    with torch.no_grad():
        torch.testing.assert_close(blocks.modulated(x, x, x), blocks.plain_norm(x) * (1 + x) + x)
