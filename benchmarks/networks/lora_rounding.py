"""Measure how much of a LoRA is left in weights that are stored in float8, with nearest and with stochastic rounding.

python -m benchmarks.networks.lora_rounding

Prints a table. The layer is 1024 x 1024 with normal weights of deviation 0.02, and the LoRA is random, of rank 16. A cell
has the share of the change that is kept, and the distance from the exact sum as a share of the weights' norm.
Then it times the fusion of one layer of LTX-2's size, with a LoRA of the published rank.
"""

import sys
from collections.abc import Callable, Iterator

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.fusion import Fusion, preserved_fraction
from aiprod_components.kernels.float8 import FP8_DTYPE, dequantize_weight, quantize_weight
from aiprod_components.lora.weight_changes import LowRank
from benchmarks.measuring import medians

WIDTH, RANK, DEVIATION = 1024, 16, 0.02
SIZES = (0.001, 0.003, 0.01, 0.03, 0.1)  # the change's norm as a share of the weights'
TRUE_WIDTH, TRUE_RANK = 4096, 384


def table_rows() -> Iterator[list[str]]:
    """Yield the table's head, then a row for each kind of weights and rounding."""
    generator = torch.Generator().manual_seed(0)
    drawn = (torch.randn(WIDTH, WIDTH, generator=generator) * DEVIATION).bfloat16()
    up = torch.randn(WIDTH, RANK, generator=generator)
    down = torch.randn(RANK, WIDTH, generator=generator)
    kinds = {
        "bfloat16": drawn,
        "float8": drawn.to(FP8_DTYPE).bfloat16(),
        "float8 with a scale for each row": dequantize_weight(*quantize_weight(drawn), torch.bfloat16),
    }
    yield ["file", "rounding", *(f"change of {100 * size:g} %" for size in SIZES)]
    yield ["---"] * (2 + len(SIZES))
    for kind, weight in kinds.items():
        cells: dict[str, list[str]] = {}
        for size in SIZES:
            pair = LowRank(down, up, size * float(weight.float().norm() / (up @ down).norm()))
            change = pair.delta()
            for rounding, fuse in roundings(weight, pair).items():
                fused = dequantize_weight(*fuse(), torch.float32)
                error = float((fused - weight - change).norm() / weight.float().norm())
                cells.setdefault(rounding, []).append(f"{preserved_fraction(weight, change, fused):.2f}, {100 * error:.1f} %")
        yield from ([kind, rounding, *row] for rounding, row in cells.items())


def roundings(weight: Tensor, pair: LowRank) -> dict[str, Callable[[], tuple[Tensor, Tensor]]]:
    """Return the ways to fuse a layer into float8. The refiner's is stochastic where the nearest number would erase the change."""
    fusion = Fusion(["0"], lambda _: pair, weight.device, lora_id="random")
    return {
        "nearest": lambda: quantize_weight(fusion.fuse("0", weight)),
        "the refiner's": lambda: fusion.fuse_in_float8("0", weight),
    }


def fusion_seconds() -> list[float]:
    """Return the seconds that a layer on the grid takes to fuse, rounded to the nearest and stochastically."""
    weight = dequantize_weight(*quantize_weight(nn.Linear(TRUE_WIDTH, TRUE_WIDTH).weight), torch.bfloat16)
    pair = LowRank(torch.randn(TRUE_RANK, TRUE_WIDTH) / TRUE_WIDTH**0.5, torch.randn(TRUE_WIDTH, TRUE_RANK) * 2e-4, 1.0)
    return [seconds for seconds, _ in medians(*roundings(weight, pair).values(), repeats=5)]


if __name__ == "__main__":
    sys.stdout.writelines(f"| {' | '.join(row)} |\n" for row in table_rows())
    sys.stdout.write("\na layer is fused in {:.2f} s, and with stochastic rounding in {:.2f} s\n".format(*fusion_seconds()))
