"""Implement the Muon optimizer, with a choice of the dtype that it computes in."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import batched

import torch
from jaxtyping import Float
from torch import Tensor, nn

MOMENTUM = 0.95
# The Newton-Schulz iteration maps each singular value s to LINEAR * s + CUBIC * s^3 + QUINTIC * s^5 (Jordan et al. 2024).
NEWTON_SCHULZ_STEPS = 5
LINEAR = 3.4445
CUBIC = -4.7750
QUINTIC = 2.0315
# Small matrices of one shape are stacked up to this many values, since a call costs more than their arithmetic.
MAX_STACKED_VALUES = 2**19


class Muon(torch.optim.Optimizer):
    """Applies Muon (Jordan et al. 2024) to matrices and contiguous convolution kernels.

    Each update is the momentum, orthogonalized in `dtype`. PyTorch's own Muon always uses bfloat16 for that, which
    some processors only emulate. Updates are scaled to the size of AdamW's (Liu et al. 2025), so both optimizers can
    use one learning rate.
    """

    def __init__(self, matrices: Iterable[nn.Parameter], *, weight_decay: float, dtype: torch.dtype) -> None:
        super().__init__(matrices, {"lr": 1e-4, "weight_decay": weight_decay})
        self._dtype = dtype

    @torch.no_grad()
    def step(self, closure: None = None) -> None:  # type: ignore[override]  # pyright: ignore[reportIncompatibleMethodOverride]
        for group in self.param_groups:
            for matrices in _stackable(matrix for matrix in group["params"] if matrix.grad is not None):
                updates = orthogonalize(torch.stack([self._direction(matrix) for matrix in matrices]), self._dtype)
                for matrix, update in zip(matrices, updates, strict=True):
                    matrix.mul_(1 - group["lr"] * group["weight_decay"])
                    # The factor 0.2 * sqrt(longer side) gives the update the RMS of a typical AdamW update.
                    matrix.add_(update.view_as(matrix), alpha=-group["lr"] * 0.2 * math.sqrt(max(update.shape)))

    def _direction(self, matrix: Tensor) -> Tensor:
        """Update the momentum, and return it with the gradient mixed in once more (Nesterov). A kernel is flattened to a matrix."""
        assert matrix.grad is not None
        if not self.state[matrix]:
            self.state[matrix]["momentum_buffer"] = torch.zeros_like(matrix.grad)
        momentum = self.state[matrix]["momentum_buffer"].lerp_(matrix.grad, 1 - MOMENTUM)
        return matrix.grad.lerp(momentum, MOMENTUM).flatten(start_dim=1).to(self._dtype)


def _stackable(matrices: Iterable[Tensor]) -> Iterator[tuple[Tensor, ...]]:
    by_kind = defaultdict[tuple[torch.Size, torch.device], list[Tensor]](list)
    for matrix in matrices:
        by_kind[matrix.shape, matrix.device].append(matrix)
    for (shape, _), alike in by_kind.items():
        yield from batched(alike, max(MAX_STACKED_VALUES // shape.numel(), 1), strict=False)


def orthogonalize(matrices: Float[Tensor, "B M N"], dtype: torch.dtype) -> Float[Tensor, "B M N"]:
    """Bring the singular values of each matrix near 1, by the Newton-Schulz iteration."""
    if matrices.shape[1] > matrices.shape[2]:
        return orthogonalize(matrices.mT, dtype).mT
    x = matrices.to(dtype)
    x = x / x.norm(dim=(1, 2), keepdim=True).clamp(min=1e-7)
    for _ in range(NEWTON_SCHULZ_STEPS):
        gram = x @ x.mT
        x = torch.baddbmm(x, torch.baddbmm(gram, gram, gram, beta=CUBIC, alpha=QUINTIC), x, beta=LINEAR)
    return x
