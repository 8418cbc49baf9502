"""Products in float8 stay near those of wide numbers."""

import pytest
import torch
from torch import nn

from aiprod_components.kernels import float8
from aiprod_components.kernels.float8 import Float8Linear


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
    monkeypatch.setattr(float8, "multiplies", lambda device: True)
    torch.testing.assert_close(layer(x), widened, rtol=1e-4, atol=1e-4)  # the same products, added up in another order
