"""Choose which weights to offload from a full GPU, by predicting which stages will be needed last."""

from collections.abc import Container, Mapping

from deployments.replica.gpu.weight_groups import StageSet
from deployments.scheduling.policy import family_of


class EvictionOrder:
    """Predicts the order in which stages will compute. A stage is named FAMILY.STAGE, which the code calls its `place`.

    Jobs pass through the stages in a cycle, so LRU would fail: the stage that has been idle longest is often the next one.
    """

    def __init__(self) -> None:
        self.waiting: Container[str] = ()  # the stages that have waiting calls
        self._recent: list[str] = []  # stages by their last use; the current one is last
        self._expected: list[str] = []  # the other stages, in the predicted order of their next use

    def note(self, place: str) -> None:
        """Record that a stage computes now. The stages that followed it last time are predicted to follow it again."""
        if self._recent[-1:] == [place]:
            return
        at = self._recent.index(place) if place in self._recent else 0
        others = [each for each in self._recent if each != place]
        # First the stages that ran since this stage's last use, in the same order; then the older ones, the most recent first.
        self._expected = [*others[at:], *reversed(others[:at])]
        self._recent = [*others, place]

    def choose(self, sizes: Mapping[StageSet, int], *, lacking: float) -> list[StageSet]:
        """Return the groups of weights to offload to free `lacking` bytes, or all groups if they add up to less.

        A group is identified by its `StageSet`, the set of stages that use it. `sizes` has each group's bytes.
        """
        chosen: list[StageSet] = []
        # Take first the groups whose next use, by any of their stages, is furthest away.
        for users in sorted(sizes, key=lambda users: min(map(self._distance, users)), reverse=True):
            if lacking > 0:
                chosen.append(users)
                lacking -= sizes[users]
        for users in chosen[::-1]:  # a large group may have made the smaller ones before it needless
            if lacking + sizes[users] <= 0:
                chosen.remove(users)
                lacking += sizes[users]
        return chosen

    def _distance(self, place: str) -> tuple[bool, bool, int]:
        """Return a key that is larger the later a stage will be needed.

        Stages of another family come last, because the current family keeps the device for several jobs. Then
        stages without waiting calls come after those with some. The predicted order decides the rest.
        """
        is_of_another = family_of(place) != family_of(self._recent[-1])
        return is_of_another, place not in self.waiting, [*self._expected, place].index(place)
