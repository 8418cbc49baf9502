"""Fit principal components and linear maps in closed form, by accumulating sums over batches."""

from collections.abc import Iterable, Iterator, Sequence

import torch
from jaxtyping import Float
from torch import Tensor

# Batches are joined until they have this many rows; for fewer, adding a product to the sums costs more than computing it.
MIN_JOINED_ROWS = 4096

Rows = Float[Tensor, "N D"]  # N samples of D features


def principal_components(batches: Iterable[Rows], *, count: int) -> tuple[Float[Tensor, " D"], Float[Tensor, "D K"], Float[Tensor, " K"]]:
    """Return the mean of all rows, the `count` directions in which they vary most, and their standard deviation in each."""
    total = 0
    sums = torch.zeros(())
    squares = torch.zeros(())
    for (rows,) in _join_batches((batch,) for batch in batches):
        total += len(rows)
        sums = sums + rows.sum(dim=0).cpu().double()
        squares = (rows.T @ rows).cpu().double().add_(squares)
    mean = sums / total
    # Iterating on a subspace of 2 * count directions finds the top `count` in a tenth of the time of a full decomposition.
    directions, variances, _ = torch.svd_lowrank(squares / total - mean.outer(mean), q=2 * count, niter=4)
    return mean.float(), directions[:, :count].float(), variances[:count].sqrt().float()


def fit_linear_map(batches: Iterable[tuple[Rows, Rows]], *, ridge: float) -> Float[Tensor, "I O"]:
    """Fit a linear map by ridge regression. Each batch is a pair (inputs, targets), and inputs @ result approximates targets.

    The penalty `ridge` is relative to the mean square of the inputs.
    """
    squares, products = torch.zeros(()), torch.zeros(())
    for inputs, targets in _join_batches(batches):
        squares = (inputs.T @ inputs).cpu().double().add_(squares)
        products = (inputs.T @ targets).cpu().double().add_(products)
    penalty = ridge * squares.diagonal().mean().clamp(min=1e-12)
    return torch.linalg.solve(squares + penalty * torch.eye(len(squares), dtype=torch.double), products).float()


def _join_batches(batches: Iterable[Sequence[Rows]]) -> Iterator[list[Rows]]:
    """Join consecutive batches until they have enough rows."""
    pending = list[Sequence[Rows]]()
    for batch in batches:
        pending.append(batch)
        if sum(len(each[0]) for each in pending) >= MIN_JOINED_ROWS:
            yield [torch.cat(parts) for parts in zip(*pending, strict=True)]
            pending = []
    if pending:
        yield [torch.cat(parts) for parts in zip(*pending, strict=True)]
