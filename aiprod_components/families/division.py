"""Decide how the ranks (GPUs) of a sampling stage divide one step.

The ranks split the tokens (sequence parallelism), the two guidance passes (CFG parallelism), or both.
The stages and the capacity planner both use `ParallelConfig`, so that estimated costs match what the stages do.
"""

from dataclasses import dataclass

from aiprod_components.families.options import AUTO

# The values of the option `parallel`, besides `auto`: split the tokens, the guidance passes, or both.
SEQUENCE_PARALLEL = "sequence"
GUIDANCE_PARALLEL = "guidance"
BOTH_PARALLEL = "both"


@dataclass(frozen=True)
class ParallelConfig:
    """Holds the option `parallel`, which says what the ranks split, and the network's number of attention heads.

    Ranks can split the tokens only if `heads` is a multiple of their number. `heads=0` means that the number of heads
    is unknown; then any number of ranks is accepted.

    `auto` splits the tokens among all ranks if it can. Otherwise it tries to give each guidance pass to half of the
    ranks. For example, with 12 heads and 8 ranks, each pass gets 4 ranks.
    """

    parallel: str = SEQUENCE_PARALLEL
    heads: int = 0

    def can_split_tokens(self, ranks: int) -> bool:
        """Return whether this many ranks can split the tokens of one pass."""
        return ranks == 1 or (self.parallel != GUIDANCE_PARALLEL and self.heads % ranks == 0)

    def divides_passes(self, ranks: int) -> bool:
        """Return whether this many ranks form two halves, one for each guidance pass."""
        if ranks % 2:
            return False
        if self.parallel == AUTO:
            return not self.can_split_tokens(ranks) and self.can_split_tokens(ranks // 2)
        return self.parallel != SEQUENCE_PARALLEL

    def ranks_per_guided_pass(self, ranks: int) -> int:
        """Return how many ranks compute each of the two passes of a guided step."""
        return ranks // 2 if self.divides_passes(ranks) else ranks

    def ranks_per_unguided_pass(self, ranks: int) -> int:
        """Return how many ranks split the only pass of a step without guidance.

        If only half of the ranks can split it, the other half computes the same pass a second time.
        """
        return ranks if self.can_split_tokens(ranks) else self.ranks_per_guided_pass(ranks)

    def allows_ranks(self, ranks: int) -> bool:
        """Return whether a group may have this many ranks."""
        needs_halves = self.parallel in (GUIDANCE_PARALLEL, BOTH_PARALLEL)
        return self.can_split_tokens(self.ranks_per_guided_pass(ranks)) and (self.divides_passes(ranks) or not needs_halves)
