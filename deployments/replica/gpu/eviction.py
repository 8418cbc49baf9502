"""Choose which weights to offload from a full GPU, by predicting which stages will be needed last."""

from collections.abc import Container, Mapping

from deployments.replica.gpu.weight_groups import Users
from deployments.scheduling.policy import family_of


class EvictionOrder:
    """Predicts the order in which stages will compute. Stages are named FAMILY.STAGE.

    Jobs pass through the stages in a cycle, so LRU would fail: the stage that has been idle longest is often the next one.
    """

    def __init__(self) -> None:
        self.waiting: Container[str] = ()  # the stages that have waiting calls
        self._recent: list[str] = []  # stages by their last use; the current one is last
        self._expected: list[str] = []  # the others, in the order of their next use

    def note(self, place: str) -> None:
        """Note that a stage computes. Those that followed it last time are expected to follow again."""
        if self._recent[-1:] == [place]:
            return
        at = self._recent.index(place) if place in self._recent else 0
        others = [each for each in self._recent if each != place]
        self._expected = [*others[at:], *reversed(others[:at])]
        self._recent = [*others, place]

    def choose(self, sizes: Mapping[Users, int], *, lacking: float) -> list[Users]:
        """Return the groups of weights to offload to free `lacking` bytes, or all groups if they add up to less."""
        chosen: list[Users] = []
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
        """Rank a stage by its next use. The current model keeps the device for a round of jobs."""
        is_of_another = family_of(place) != family_of(self._recent[-1])
        return is_of_another, place not in self.waiting, [*self._expected, place].index(place)
