"""Choose the replica for a call. The router and the capacity planner both use this rule."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any


@dataclass(frozen=True)
class Demand:
    """Describes what a call needs of a replica."""

    place: str = ""  # the id of the stage that the call is for, as FAMILY.STAGE
    loras: frozenset[str] = frozenset()  # the names of the LoRAs that the call applies
    cost: float = 1.0  # the call's estimated work; 1 is a pass of 1000 tokens through the denoiser (see `plan.call_cost`)


@dataclass(frozen=True)
class Load:
    """Describes how busy a replica is, and what it has loaded."""

    calls: int = 0  # the calls that it has accepted and not finished
    work: float = 0.0  # the remaining cost of these calls
    loras: frozenset[str] = frozenset()  # the LoRAs that it applied last
    unloaded: frozenset[str] = frozenset()  # the stages whose weights are not on its GPU, as FAMILY.STAGE

    @classmethod
    def from_stats(cls, stats: Mapping[str, Any]) -> "Load":
        """Read Serve's routing stats. A replica that has published none counts as idle."""
        if not stats:
            return cls()
        return cls(stats["calls"], stats["work"], frozenset(stats["loras"]), frozenset(stats["unloaded"]))

    def to_stats(self) -> dict[str, Any]:
        return {"calls": self.calls, "work": self.work, "loras": sorted(self.loras), "unloaded": sorted(self.unloaded)}

    def with_calls(self, calls: int, *, cost: float) -> "Load":
        """Return this load, adjusted to a new total of `calls`.

        Each added call is assumed to bring `cost` of work. Each removed call is assumed to take away the mean work of a call.
        """
        if calls >= self.calls:
            return replace(self, calls=calls, work=self.work + (calls - self.calls) * cost)
        return replace(self, calls=calls, work=self.work * calls / self.calls)


def routing_key(load: Load, demand: Demand) -> tuple[bool, float, bool, int, int]:
    """Return a sort key that puts the best replica first: idle, then least work, then with the call's weights and LoRAs loaded."""
    return load.calls > 0, load.work, demand.place in load.unloaded, len(demand.loras - load.loras), load.calls


def divide_replicas[T](replicas: Sequence[T], *, caller: int, callers: int) -> tuple[list[T], list[T]]:
    """Split a stage's replicas among `callers` processes. Return the share of number `caller`, and the rest, in order of preference.

    Callers that choose at the same moment do not see each other's calls, and would all pick the same replica.
    So each prefers its own share, and tries the other callers' shares in reverse order.
    """
    shards = [list(replicas[(caller + distance) % callers :: callers]) for distance in range(callers)]
    return shards[0], [replica for shard in shards[1:] for replica in reversed(shard)]
