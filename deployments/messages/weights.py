"""Track which weights each stage has loaded. Replicas publish fingerprints in Ray's key-value store, and a job pins them in its row.

A stage uses its family's weights unless `weights` in its `user_config` overrides them.
Replicas publish instead of being queried, because a query would wait behind their work.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import NamedTuple

from deployments.messages import head_store


@dataclass(frozen=True)
class Weights:
    """Holds the fingerprint of a family's weights, and those of the stages that override them, keyed by the `place` of their steps."""

    family: str
    own: Mapping[str, str] = field(default_factory=dict[str, str])

    def of(self, place: str) -> str:
        return self.own.get(place, self.family)

    def beside(self, other: str, weights: "Weights", *, stages: Iterable[str]) -> "Weights":
        """Return these weights with those of another family's stages."""
        return replace(self, own={**self.own, **{f"{other}.{stage}": weights.of(stage) for stage in stages}})

    def to_text(self) -> str:
        """Return the string that is stored in a job's row."""
        return json.dumps(asdict(self), sort_keys=True) if self.own else self.family

    @classmethod
    def from_text(cls, text: str) -> "Weights":
        return cls(**json.loads(text)) if text.startswith("{") else cls(text)


class StageWeights(NamedTuple):
    """Holds the fingerprints of a stage's family and of its own weights, as published by the replica that last changed weights.

    `asked` names the weights in its config. `fault` says why it does not serve them. `at` is the time by the replica's clock.
    """

    family: str
    fingerprint: str
    asked: str | None
    fault: str | None
    at: float


def publish_weights(family: str, stage: str, weights: StageWeights) -> None:
    """Publish a stage's fingerprints. This blocks on Ray's head, so avoid event loops. Outside a cluster it does nothing."""
    if not head_store.is_there():
        return
    known = fetch_weights(family, [stage]).get(stage)
    if weights.fault is None and known is not None and known.asked == weights.asked:
        weights = weights._replace(fault=known.fault)  # reported by another replica with the same config
    head_store.put(_key(family, stage), json.dumps(weights._asdict()))


def fetch_weights(family: str, stages: Iterable[str]) -> dict[str, StageWeights]:
    """Return what was published, by stage. Asks Ray's head."""
    if not head_store.is_there():
        return {}
    keys = {_key(family, stage): stage for stage in stages}
    return {keys[key]: StageWeights(**json.loads(text)) for key, text in head_store.get_all(keys).items()}


def _key(family: str, stage: str) -> str:
    return f"weights/{family}/{stage}"
