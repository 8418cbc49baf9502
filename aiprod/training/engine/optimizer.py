"""Implement the Muon optimizer, with a choice of the dtype that it computes in."""

import math
from collections.abc import Iterable

import torch
from torch import Tensor, nn

MOMENTUM = 0.95
# The Newton-Schulz iteration maps each singular value s to LINEAR * s + CUBIC * s^3 + QUINTIC * s^5 (Jordan et al. 2024).
NEWTON_SCHULZ_STEPS = 5
LINEAR = 3.4445
CUBIC = -4.7750
QUINTIC = 2.0315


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
            for matrix in group["params"]:
                if matrix.grad is None:
                    continue
                if not self.state[matrix]:
                    self.state[matrix]["momentum_buffer"] = torch.zeros_like(matrix.grad)
                momentum = self.state[matrix]["momentum_buffer"].lerp_(matrix.grad, 1 - MOMENTUM)
                # Nesterov momentum: mix the gradient in once more. A convolution kernel is flattened to a matrix.
                update = orthogonalize(matrix.grad.lerp(momentum, MOMENTUM).flatten(start_dim=1), self._dtype)
                matrix.mul_(1 - group["lr"] * group["weight_decay"])
                # The factor 0.2 * sqrt(longer side) gives the update the RMS of a typical AdamW update.
                matrix.add_(update.view_as(matrix), alpha=-group["lr"] * 0.2 * math.sqrt(max(update.shape)))


def orthogonalize(matrix: Tensor, dtype: torch.dtype) -> Tensor:
    """Bring the singular values of a matrix near 1, by the Newton-Schulz iteration."""
    if matrix.shape[0] > matrix.shape[1]:
        return orthogonalize(matrix.T, dtype).T
    x = matrix.to(dtype)
    x = x / x.norm().clamp(min=1e-7)
    for _ in range(NEWTON_SCHULZ_STEPS):
        gram = x @ x.T
        x = torch.addmm(x, torch.addmm(gram, gram, gram, beta=CUBIC, alpha=QUINTIC), x, beta=LINEAR)
    return x
