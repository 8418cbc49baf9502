"""Products in float8 stay near those of wide numbers, and stochastic rounding is right in the mean."""

import pytest
import torch
from torch import nn

from aiprod_components.kernels import float8
from aiprod_components.kernels.float8 import (
    FP8_DTYPE,
    DequantizingConv3d,
    DequantizingLinear,
    Float8Linear,
    dequantize_weight,
    quantize_weight,
    round_stochastically,
)


def error_of(weight):
    stored = dequantize_weight(*quantize_weight(weight), torch.float32)
    return float((stored - weight).norm() / weight.float().norm())


@pytest.mark.parametrize("deviation", [1e-5, 0.005, 0.02, 1000])
def test_weights_of_any_size_lose_the_same_share(deviation, monkeypatch):
    monkeypatch.setattr(float8, "VALUES_AT_ONCE", 10_000)
    weight = torch.randn(256, 256, generator=torch.Generator().manual_seed(0)) * deviation
    weight[0] = 0
    assert error_of(weight.bfloat16()) == pytest.approx(0.026, abs=0.001)  # three bits after the first


def test_weights_that_were_float8_are_not_rounded_again():
    drawn = torch.randn(256, 256, generator=torch.Generator().manual_seed(0))
    assert error_of((drawn * 0.02).to(FP8_DTYPE).bfloat16()) == 0
    scaled = (drawn * 90).to(FP8_DTYPE).float() * 1.234e-4
    assert error_of(scaled.bfloat16()) < torch.finfo(torch.bfloat16).eps / 2


@pytest.mark.parametrize("is_linear", [True, False], ids=["linear", "convolution"])
def test_a_widened_layer_stays_near_and_passes_gradients_on(is_linear):
    torch.manual_seed(0)
    layer = nn.Linear(64, 48) if is_linear else nn.Conv3d(8, 8, 3, padding=1)
    narrow = DequantizingLinear(layer) if is_linear else DequantizingConv3d(layer)
    x = torch.randn(2, 8, 3, 4, 64, requires_grad=True)
    results = [each(x) for each in (narrow, layer)]
    gradients = [torch.autograd.grad(each.square().sum(), x)[0] for each in results]
    assert narrow.weight.element_size() == 1
    for own, wide in (results, gradients):
        assert (own - wide).norm() / wide.norm() < 0.05  # each weight is 2.6 % off, and counts twice in the gradient


def test_a_layer_in_float8_takes_a_quarter_and_stays_near():
    torch.manual_seed(0)
    generator = torch.Generator().manual_seed(0)
    layer = nn.Linear(64, 48)
    x = torch.randn(2, 5, 64, generator=generator) * torch.logspace(-3, 3, 5)[:, None]  # tokens of very different size
    with torch.no_grad():
        wide, narrow = layer(x) - layer.bias, Float8Linear(layer)(x) - layer.bias
    assert Float8Linear(layer).weight.element_size() == 1
    # Each factor keeps three bits after the first: on average 2 % are lost of each, for small tokens as for large ones.
    assert ((narrow - wide).norm(dim=2) / wide.norm(dim=2)).max() < 0.05


def test_pytorch_s_product_in_float8_is_that_of_the_widened_numbers(monkeypatch: pytest.MonkeyPatch):
    """A CPU has the operation of the cards too, though it is slow."""
    torch.manual_seed(0)
    layer, x = Float8Linear(nn.Linear(64, 48).requires_grad_(False)), torch.randn(2, 5, 64) * torch.logspace(-1, 1, 5)[:, None]
    widened = layer(x)
    monkeypatch.setattr(float8, "supports_fp8_matmul", lambda device: True)
    torch.testing.assert_close(layer(x), widened, rtol=1e-4, atol=1e-4)  # the same products, added up in another order


def test_stochastic_rounding_takes_the_two_neighbours_so_that_their_mean_is_the_number():
    grid = torch.arange(127, dtype=torch.uint8).view(FP8_DTYPE).float()  # from zero through the subnormal numbers to the largest
    for low, high in ((grid[:-1], grid[1:]), (-grid[:-1], -grid[1:])):
        rounded = round_stochastically(torch.lerp(low, high, 0.25).expand(4096, -1), seed=0).float()
        assert ((rounded == low) | (rounded == high)).all()
        assert ((rounded == high).float().mean(dim=0) - 0.25).abs().max() < 0.035  # five deviations of a mean of 4,096 draws


def test_stochastic_rounding_keeps_float8_s_own_numbers_and_stays_in_its_range():
    grid = torch.arange(127, dtype=torch.uint8).view(FP8_DTYPE).float().expand(1024, -1)
    assert torch.equal(round_stochastically(grid, seed=0).float(), grid)
    assert round_stochastically(torch.tensor([-1000.0, 470.0]), seed=0).float().tolist() == [-448, 448]
