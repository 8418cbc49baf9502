"""Every way to attend gives the attention of the definition."""

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from types import ModuleType

import pytest
import torch
from torch import nn

from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.prepare import read_backbone
from aiprod_components.errors import ConfigError
from aiprod_components.kernels import attention as kernel


def by_definition(q: torch.Tensor, k: torch.Tensor, v: torch.Tensor, mask: torch.Tensor | None) -> torch.Tensor:
    scores = torch.einsum("bqnd,bknd->bnqk", q, k) / q.shape[-1] ** 0.5
    if mask is not None:
        scores = scores.masked_fill(~mask[:, None, None], float("-inf"))
    return torch.einsum("bnqk,bknd->bqnd", scores.softmax(dim=-1), v)


@pytest.mark.parametrize("masked", [False, True])
@pytest.mark.parametrize("longest_short", [0, 1024])
def test_attention_is_that_of_the_definition(masked: bool, longest_short: int, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(kernel, "MAX_MATMUL_KEYS", longest_short)
    q, k, v = torch.randn(2, 7, 3, 8), torch.randn(2, 5, 3, 8), torch.randn(2, 5, 3, 8)
    mask = torch.tensor([[True] * 5, [True, True, False, True, False]]) if masked else None
    torch.testing.assert_close(kernel.attention(q, k, v, mask=mask), by_definition(q, k, v, mask), rtol=1e-5, atol=1e-5)


InstallXformers = Callable[[Callable[..., torch.Tensor]], None]


@pytest.fixture
def install_xformers(monkeypatch: pytest.MonkeyPatch) -> Iterator[InstallXformers]:
    """Treat the CPU as a CUDA card, with this function as xFormers' attention, which is the faster one."""

    def install(attend: Callable[..., torch.Tensor]) -> None:
        package, ops = ModuleType("xformers"), ModuleType("xformers.ops")
        vars(ops)["memory_efficient_attention"] = attend
        monkeypatch.setitem(sys.modules, "xformers", package)
        monkeypatch.setitem(sys.modules, "xformers.ops", ops)

    monkeypatch.setitem(kernel.BACKENDS, "cpu", kernel.BACKENDS["cuda"])
    monkeypatch.setattr(
        kernel, "time_backends", lambda backends, device, dtype: {name: 2.0 if name == "sdpa" else 1.0 for name in backends}
    )
    kernel.backend_for.cache_clear()
    yield install
    kernel.backend_for.cache_clear()


def lacks_kernels(q: torch.Tensor, k: torch.Tensor, v: torch.Tensor) -> torch.Tensor:
    raise NotImplementedError("No operator found for `memory_efficient_attention_forward`: xFormers wasn't build with CUDA support")


def needs_equal_dtypes(q: torch.Tensor, k: torch.Tensor, v: torch.Tensor) -> torch.Tensor:
    if not q.dtype == k.dtype == v.dtype:
        raise ValueError("Query/Key/Value should either all have the same dtype")
    return by_definition(q, k, v, None)


def test_xformers_without_kernels_for_the_gpu_is_not_used(install_xformers: InstallXformers):
    install_xformers(lacks_kernels)
    q, k, v = torch.randn(3, 2, 7, 3, 8)
    with torch.inference_mode():
        torch.testing.assert_close(kernel.attention(q, k, v), by_definition(q, k, v, None), rtol=1e-5, atol=1e-5)
    assert kernel.backend_for(q.device, q.dtype) == "sdpa"


def test_norms_under_autocast_give_attention_equal_dtypes(install_xformers: InstallXformers):
    install_xformers(needs_equal_dtypes)
    with torch.inference_mode(), torch.autocast("cpu", torch.bfloat16):
        v = nn.Linear(8, 8)(torch.randn(2, 7, 3, 8))
        q = v.float()  # as on CUDA, whose autocast computes norms in float32
        assert kernel.attention(q, q, v).dtype == torch.bfloat16
    assert kernel.backend_for(v.device, v.dtype) == "xformers"


def test_a_backend_without_kernels_for_these_heads_is_not_used(install_xformers: InstallXformers):
    install_xformers(lambda q, k, v: by_definition(q, k, v, None) if q.shape[-1] == 128 else lacks_kernels(q, k, v))
    assert [kernel.backend_for(torch.device("cpu"), torch.float32, width) for width in (128, 48)] == ["xformers", "sdpa"]


@pytest.mark.parametrize(("option", "called"), [("auto", ["flash3"]), ("sage", ["sage"]), ("native", [])])
def test_aiprod_takes_the_backends_of_the_common_table(option, called, install_xformers, monkeypatch):
    """The packages are stand-ins with their functions' signatures."""
    calls = []

    def attend(name, q, k, v):
        calls.append(name)
        return by_definition(q, k, v, None)

    flash, sage = ModuleType("flash_attn_interface"), ModuleType("sageattention")
    flash.flash_attn_func = lambda q, k, v: (attend("flash3", q, k, v), None)
    sage.sageattn = lambda q, k, v, tensor_layout="HND": attend("sage", q, k, v) if tensor_layout == "NHD" else v
    for package in (flash, sage):
        monkeypatch.setitem(sys.modules, package.__name__, package)
    backbone = read_backbone(make_family("miniature", precision="bfloat16", attention=option), "denoiser", device=torch.device("cpu"))
    x, rope = torch.randn(1, 4, backbone.config.width), backbone.rotary(torch.rand(1, 4, 3))
    with torch.inference_mode():
        for _ in range(2):  # the first tries the backends
            calls.clear()
            backbone.attention_blocks[0].self_attention(x, rope)
    assert calls == called


def test_aiprod_refuses_a_backend_that_cannot_run():
    with pytest.raises(ConfigError, match="half precision only"):
        make_family("miniature", attention="flash")
    with pytest.raises(ConfigError, match="install flash-attn,"):
        read_backbone(make_family("miniature", precision="bfloat16", attention="flash"), "denoiser", device=torch.device("cpu"))


def test_gradients_are_pytorchs_own(install_xformers: InstallXformers):
    install_xformers(lambda q, k, v: by_definition(q, k, v, None).detach())
    q, k, v = torch.randn(3, 2, 7, 3, 8, requires_grad=True)
    kernel.attention(q, k, v).sum().backward()


@pytest.mark.parametrize(
    ("seconds", "chosen"),
    [
        ({"own": 10, "one": 12, "other": 30}, "own"),
        ({"own": 10, "one": 9, "other": 9}, "own"),
        ({"own": 10, "one": 7, "other": 6.5}, "one"),
        ({"own": 10, "one": 7, "other": 4}, "other"),
    ],
)
def test_a_later_backend_is_chosen_only_when_it_is_clearly_faster(seconds: dict[str, float], chosen: str, monkeypatch: pytest.MonkeyPatch):
    """Also when the first calls of each are slow, and a wrong backend takes no time at all."""
    now, calls = 0.0, Counter[str]()

    def attend(name: str, q: torch.Tensor, k: torch.Tensor, v: torch.Tensor) -> torch.Tensor:
        nonlocal now
        calls[name] += 1
        now += seconds[name] + (100 if calls[name] <= 2 else 0)
        return by_definition(q, k, v, None)

    monkeypatch.setattr(kernel, "TIMING_SHAPE", kernel.PROBE_SHAPE)
    monkeypatch.setattr(kernel, "perf_counter", lambda: now)
    backends = {name: partial(attend, name) for name in seconds} | {"wrong": lambda q, k, v: v, "missing": lacks_kernels}
    assert kernel.fastest(backends, torch.device("cpu"), dtype=torch.float32) == chosen
