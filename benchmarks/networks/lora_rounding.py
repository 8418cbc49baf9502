"""Measure how much of a LoRA is left in weights that are stored in float8, with nearest and with stochastic rounding.

python -m benchmarks.lora_rounding

Prints a table. The layer is 1024 x 1024 with normal weights of deviation 0.02, and the LoRA is random, of rank 16. A cell
has the share of the change that is kept, and the distance from the exact sum as a share of the weights' norm.
Then it times the fusion of one layer of LTX-2's size, with a LoRA of the published rank.
"""

import sys
from collections.abc import Iterator
from functools import partial

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.fusion import Fusion, kept_share
from aiprod_components.kernels.float8 import NARROW, narrow, round_stochastically
from aiprod_components.models.weight_changes import LowRank
from benchmarks.measuring import medians

WIDTH, RANK, DEVIATION = 1024, 16, 0.02
SIZES = (0.001, 0.003, 0.01, 0.03, 0.1)  # the change's norm as a share of the weights'
TRUE_WIDTH, TRUE_RANK = 4096, 384


def fuse_each_way(weight: Tensor, change: Tensor) -> dict[tuple[str, str], Tensor]:
    """Return the stored weights by precision and rounding. Nearest rounding follows a sum in bfloat16, as in the refiner."""
    exact, summed = weight + change, weight.bfloat16() + change.bfloat16()
    (rows, scale), (_, exact_scale) = narrow(summed), narrow(exact)
    return {
        ("float8", "nearest"): summed.to(NARROW).float(),
        ("float8", "stochastic"): round_stochastically(exact, seed=1).float(),
        ("float8_products", "nearest"): rows.float() * scale,
        ("float8_products", "stochastic"): round_stochastically(exact / exact_scale, seed=1).float() * exact_scale,
    }


def table_rows() -> Iterator[list[str]]:
    """Yield the table's head, then a row for each kind of weights, precision and rounding."""
    generator = torch.Generator().manual_seed(0)
    drawn = (torch.randn(WIDTH, WIDTH, generator=generator) * DEVIATION).bfloat16()
    direction = torch.randn(WIDTH, RANK, generator=generator) @ torch.randn(RANK, WIDTH, generator=generator)
    yield ["weights", "`precision`", "rounding", *(f"change of {100 * size:g} %" for size in SIZES)]
    yield ["---"] * (3 + len(SIZES))
    for kind, weight in (("off the grid", drawn.float()), ("on the grid", drawn.to(NARROW).float())):
        cells: dict[tuple[str, str], list[str]] = {}
        for size in SIZES:
            change = direction * (size * weight.norm() / direction.norm())
            for way, fused in fuse_each_way(weight, change).items():
                error = float((fused - weight - change).norm() / weight.norm())
                cells.setdefault(way, []).append(f"{kept_share(weight, change, fused):.2f}, {100 * error:.1f} %")
        yield from ([kind, f"`{precision}`", rounding, *row] for (precision, rounding), row in cells.items())


def fusion_seconds() -> list[float]:
    """Return the seconds that a layer on the grid takes to fuse, rounded to the nearest and stochastically."""
    weight = nn.Linear(TRUE_WIDTH, TRUE_WIDTH).weight.detach().to(NARROW).bfloat16()
    pair = LowRank(torch.randn(TRUE_RANK, TRUE_WIDTH) / TRUE_WIDTH**0.5, torch.randn(TRUE_WIDTH, TRUE_RANK) * 2e-4, 1.0)
    fuse = partial(Fusion(["0"], lambda _: pair, weight.device, lora="random").fuse, "0", weight)
    return [seconds for seconds, _ in medians(partial(fuse, is_narrowed=False), partial(fuse, is_narrowed=True), repeats=5)]


if __name__ == "__main__":
    sys.stdout.writelines(f"| {' | '.join(row)} |\n" for row in table_rows())
    sys.stdout.write("\na layer is fused in {:.2f} s, and with stochastic rounding in {:.2f} s\n".format(*fusion_seconds()))
