"""Divide a group of ranks into subgroups, which work on different videos at the same time."""

from functools import cache


@cache
def subgroup_sizes(count: int) -> tuple[int, ...]:
    """Return the possible subgroup sizes for `count` ranks, in rising order: (1, 2, 4, 8) for 8, and (1, 3, 6) for 6.

    These are 1, the results of halving `count` while it is even, and `count`. Each size divides the next, so
    subgroups always fit together if their sizes add up to at most `count`.
    """
    if count == 1:
        return (1,)
    return (*subgroup_sizes(1 if count % 2 else count // 2), count)


def subgroups_of(count: int, size: int) -> list[range]:
    """Return the ranks of each subgroup of one size."""
    return [range(first, first + size) for first in range(0, count, size)]
