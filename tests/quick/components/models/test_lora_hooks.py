"""The ways of applying a LoRA that save memory bandwidth are as exact as the plain one, and leave nothing behind."""

import pytest
import torch
import torch.nn.functional as F
from torch import nn

from aiprod_components.lora.files import Lora
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.lora.weight_changes import Bias, LowRank

WIDTH = 128


def layer_and_lora(dtype, *, size):
    """Return a network of one layer, and a LoRA that changes its weight by this share."""
    torch.manual_seed(0)
    network = nn.Sequential(nn.Linear(WIDTH, WIDTH)).to(dtype).requires_grad_(False)
    pair = LowRank(torch.randn(8, WIDTH), torch.randn(WIDTH, 8), 1.0)
    strength = float(size * network[0].weight.norm() / pair.delta().norm())
    return network, Lora("style", {"0": LowRank(pair.down, pair.up, strength)}, others=(("0", Bias(size * torch.randn(WIDTH) / 10)),))


@pytest.mark.parametrize("tokens", [WIDTH // 2, 2 * WIDTH])
@pytest.mark.parametrize(("dtype", "size"), [(torch.float32, 0.1), (torch.bfloat16, 0.1), (torch.bfloat16, 0.003)])
def test_the_lean_ways_are_as_near_to_float64_as_the_plain_one(tokens, dtype, size):
    def error(*, saves_bandwidth):
        network, lora = layer_and_lora(dtype, size=size)
        x = torch.randn(1, tokens, WIDTH).to(dtype)
        weight = network[0].weight.double() + 0.7 * lora.factors["0"].delta()
        exact = F.linear(x.double(), weight, network[0].bias.double() + 0.7 * lora.others[0][1].bias)
        with LoraFuser(network, saves_bandwidth=saves_bandwidth).apply_unfused([(lora, [0.7])]):
            return (network(x) - exact).norm()

    assert error(saves_bandwidth=True) < 1.1 * error(saves_bandwidth=False)


def test_a_call_that_fails_leaves_the_layer_its_own_weight():
    network, lora = layer_and_lora(torch.float32, size=0.1)
    x = torch.randn(2 * WIDTH, WIDTH)
    expected = network(x)
    with pytest.raises(RuntimeError), LoraFuser(network, saves_bandwidth=True).apply_unfused([(lora, [1.0])]):
        network(x.double())
    assert torch.equal(network(x), expected)
