"""Every Triton kernel computes what its plain form does, compiles for the GPUs that are served, and is left out where it fails."""

import sys
from concurrent.futures import ProcessPoolExecutor

import pytest
import torch

from aiprod_components.kernels import fused
from tests.support.components.kernels import without_a_gpu
from tests.support.forked import forked_after

needs_triton = pytest.mark.skipif(sys.platform != "linux", reason="Triton is built for Linux only")


def in_a_new_process(work, *args):
    with ProcessPoolExecutor(1, mp_context=forked_after(without_a_gpu.__name__)) as process:
        return process.submit(work, *args).result()


@needs_triton
def test_every_kernel_passes_its_check_in_the_interpreter():
    assert in_a_new_process(without_a_gpu.interpreted_faults) == dict.fromkeys(fused.all_kernels())


@needs_triton
def test_our_own_backbone_on_interpreted_kernels_computes_what_its_plain_form_does():
    errors = in_a_new_process(without_a_gpu.backbone_errors)
    assert all(0 < error < 1e-5 for error in errors), errors


@needs_triton
@pytest.mark.parametrize(
    ("capability", "dtype"),
    [
        pytest.param(89, torch.bfloat16, marks=pytest.mark.slow),
        (90, torch.bfloat16),
        pytest.param(100, torch.bfloat16, marks=pytest.mark.slow),
        pytest.param(89, torch.float16, marks=pytest.mark.slow),
        pytest.param(90, torch.float32, marks=pytest.mark.slow),
    ],
)
def test_every_kernel_compiles_once_for_all_sizes(capability, dtype):
    counts = in_a_new_process(without_a_gpu.variants_compiled, capability, dtype)
    assert counts and all(first and not later for first, later in counts.values()), counts


@needs_triton
@pytest.mark.slow
@pytest.mark.parametrize("model", without_a_gpu.MODELS)
def test_a_transformer_on_interpreted_kernels_computes_what_diffusers_does(model):
    assert in_a_new_process(without_a_gpu.interpreted_distance, model) < 1e-5  # float32, with sums in another order


@needs_triton
@pytest.mark.slow
@pytest.mark.parametrize(("model", "heads", "capability"), [("wan", 24, 89), ("wan", 40, 90), ("ltx2", 32, 90), ("h3", 56, 90)])
def test_a_transformer_of_true_width_compiles_only_for_its_first_video(model, heads, capability):
    first, *later = in_a_new_process(without_a_gpu.compiled_by_size, model, heads, capability)
    assert first > 0 and later == [first, first]


def without_a_compiler(x):
    raise RuntimeError("no C compiler;\ninstall one")


@pytest.mark.parametrize("stand_in", [without_a_compiler, torch.cos, lambda x: x * torch.nan])
def test_a_kernel_that_fails_its_check_falls_back_with_one_line(stand_in, monkeypatch, caplog):
    monkeypatch.setattr(fused, "TRITON_DEVICE_TYPES", ("cpu",))
    monkeypatch.setattr(fused.Kernel, "triton", staticmethod(stand_in))
    kernel = fused.Kernel(torch.sin, module="", trials=[lambda noise, tokens: (noise(tokens),)])
    x = torch.arange(3.0)
    with torch.no_grad():
        assert torch.equal(kernel(x), x.sin()) and torch.equal(kernel(x), x.sin())
    (line,) = caplog.messages
    assert "sin" in line and "\n" not in line
