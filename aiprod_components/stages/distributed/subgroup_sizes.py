"""Divide a group of ranks into subgroups, which work on different videos at the same time."""

from functools import cache


@cache
def subgroup_sizes(count: int) -> tuple[int, ...]:
    """Return the possible subgroup sizes for `count` ranks, in rising order: (1, 2, 4, 8) for 8, and (1, 3, 6) for 6.

    Starting from `count`, each even size is halved, and an odd size is followed by 1. So each size divides the next
    larger size. Subgroups of different sizes therefore always fit together if their sizes add up to at most `count`.
    """
    if count == 1:
        return (1,)
    return (*subgroup_sizes(1 if count % 2 else count // 2), count)


def subgroups_of(count: int, size: int) -> list[range]:
    """Split `count` ranks into subgroups of `size` consecutive ranks, and return the ranks of each subgroup."""
    return [range(first, first + size) for first in range(0, count, size)]
