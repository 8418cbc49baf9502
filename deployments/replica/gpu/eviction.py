"""Choose which weights to offload from a full GPU: those whose next use is predicted to be furthest in the future."""

from collections.abc import Container, Mapping

from deployments.replica.gpu.weight_groups import StageSet
from deployments.scheduling.policy import family_of


class EvictionOrder:
    """Predicts the order in which stages will compute. A stage is named FAMILY.STAGE, which the code calls its `stage_id`.

    Jobs pass through the stages in a cycle, so LRU would fail: the stage that has been idle longest is often the next one.
    """

    def __init__(self) -> None:
        self.waiting: Container[str] = ()  # the stages that have waiting calls
        self._recent: list[str] = []  # the stages in the order of their last use; the stage that computes now is last
        self._expected: list[str] = []  # the other stages, in the predicted order of their next use

    def note(self, stage_id: str) -> None:
        """Record that a stage computes now. The stages that followed it last time are predicted to follow it again."""
        if self._recent[-1:] == [stage_id]:
            return
        last_use = self._recent.index(stage_id) if stage_id in self._recent else 0  # a new stage counts as the oldest
        others = [each for each in self._recent if each != stage_id]
        # Expect first the stages that ran since this stage's last use, in the same order. Then expect the older stages,
        # the most recent first. For example, if A, B, C, D, E have run and C runs again, expect D, E, B, A.
        self._expected = [*others[last_use:], *reversed(others[:last_use])]
        self._recent = [*others, stage_id]

    def choose(self, sizes: Mapping[StageSet, int], *, bytes_to_free: float) -> list[StageSet]:
        """Return the groups of weights to offload to free `bytes_to_free` bytes, or all groups if they add up to less.

        A group is identified by its `StageSet`, the set of stages that use it. `sizes` has each group's bytes.
        """
        chosen: list[StageSet] = []
        # Take first the groups whose next use, by any of their stages, is furthest away.
        for group in sorted(sizes, key=lambda group: min(map(self._distance, group)), reverse=True):
            if bytes_to_free > 0:
                chosen.append(group)
                bytes_to_free -= sizes[group]
        # Keep a chosen group on the GPU after all, if the other chosen groups free enough without it.
        # A negative `bytes_to_free` is the number of bytes that would be freed needlessly.
        for group in chosen[::-1]:
            if bytes_to_free + sizes[group] <= 0:
                chosen.remove(group)
                bytes_to_free += sizes[group]
        return chosen

    def _distance(self, stage_id: str) -> tuple[bool, bool, int]:
        """Return a key that is larger the later a stage will be needed.

        Stages of another family come last, because the current family keeps the device for several jobs. Then
        stages without waiting calls come after those with some. The predicted order decides the rest.
        """
        is_of_another = family_of(stage_id) != family_of(self._recent[-1])
        return is_of_another, stage_id not in self.waiting, [*self._expected, stage_id].index(stage_id)
