"""Fit principal components and linear maps in closed form, by accumulating sums over batches."""

from collections.abc import Iterable, Iterator, Sequence

import torch
from jaxtyping import Float
from torch import Tensor

# Small batches are joined until they have this many rows. Each batch X adds the product X^T X to a running sum. With
# fewer rows, that addition would cost more than computing the product.
MIN_JOINED_ROWS = 4096

Rows = Float[Tensor, "N D"]  # N samples of D features


def principal_components(batches: Iterable[Rows], *, count: int) -> tuple[Float[Tensor, " D"], Float[Tensor, "D K"], Float[Tensor, " K"]]:
    """Return the rows' mean, the K = `count` directions in which the rows vary most, and the standard deviation along each."""
    num_rows = 0
    sums = torch.zeros(())  # the sum of the rows; this scalar zero takes its shape from the first addition
    gram = torch.zeros(())  # X^T X, where X holds all rows
    for (rows,) in _join_batches((batch,) for batch in batches):  # `_join_batches` takes and yields tuples of tensors
        num_rows += len(rows)
        sums = sums + rows.sum(dim=0).cpu().double()
        gram = (rows.T @ rows).cpu().double().add_(gram)
    mean = sums / num_rows
    # The argument is the covariance matrix. Iterating on a subspace of 2 * count directions finds its top `count`
    # eigenvectors in a tenth of the time of a full decomposition.
    directions, variances, _ = torch.svd_lowrank(gram / num_rows - mean.outer(mean), q=2 * count, niter=4)
    return mean.float(), directions[:, :count].float(), variances[:count].sqrt().float()


def fit_linear_map(batches: Iterable[tuple[Rows, Rows]], *, ridge: float) -> Float[Tensor, "I O"]:
    """Fit a linear map by ridge regression. Each batch is a pair (inputs, targets), and inputs @ result approximates targets.

    An input has I features, and a target has O. The penalty `ridge` is relative to the mean square of the inputs.
    """
    gram, cross_products = torch.zeros(()), torch.zeros(())  # X^T X and X^T Y, for all inputs X and targets Y
    for inputs, targets in _join_batches(batches):
        gram = (inputs.T @ inputs).cpu().double().add_(gram)
        cross_products = (inputs.T @ targets).cpu().double().add_(cross_products)
    penalty = ridge * gram.diagonal().mean().clamp(min=1e-12)
    return torch.linalg.solve(gram + penalty * torch.eye(len(gram), dtype=torch.double), cross_products).float()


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
