"""Divide a group of ranks into subgroups, which work on different videos at the same time."""

from functools import cache


@cache
def subgroup_sizes(count: int) -> tuple[int, ...]:
    """Return the sizes of a group's subgroups in rising order: 1, then its halvings, then itself.

    Each size divides the next, so subgroups always fit together if their sizes add up to `count` at most.
    """
    if count == 1:
        return (1,)
    return (*subgroup_sizes(1 if count % 2 else count // 2), count)


def subgroups_of(count: int, size: int) -> list[range]:
    """Return the ranks of each subgroup of one size."""
    return [range(first, first + size) for first in range(0, count, size)]
