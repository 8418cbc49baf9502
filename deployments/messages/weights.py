"""Track which weights each stage has loaded.

A stage uses its family's weights, unless the key `weights` in its Serve `user_config` names others.
Weights are identified by a hash, their fingerprint. Fingerprints are stored in two places:

- Each replica publishes the fingerprints of its loaded weights in Ray's key-value store (`StageWeights`). Asking the
  replica instead would be slow, because the request would wait behind the replica's work.
- A job's row in the database records the fingerprints that the job was planned for (`WeightFingerprints`).
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import NamedTuple

from deployments.messages import head_store


@dataclass(frozen=True)
class WeightFingerprints:
    """Holds the fingerprints of the weights that a job uses.

    Most stages use the weights of the job's family. `own` has the fingerprints of the stages that do not, by `stage_id`.
    A `stage_id` is a name such as `denoiser`, or `flux.denoiser` for a stage of a family other than the job's.
    """

    family: str  # the fingerprint of the family's weights
    own: Mapping[str, str] = field(default_factory=dict[str, str])

    def of(self, stage_id: str) -> str:
        """Return the fingerprint of the weights that a stage uses."""
        return self.own.get(stage_id, self.family)

    def with_other_family(self, other: str, weights: "WeightFingerprints", *, stages: Iterable[str]) -> "WeightFingerprints":
        """Return a copy that also has the fingerprints of the `stages` that the job uses from a second family.

        `other` is that family's name, and `weights` holds that family's fingerprints.
        """
        return replace(self, own={**self.own, **{f"{other}.{stage}": weights.of(stage) for stage in stages}})

    def to_text(self) -> str:
        """Return the string that is stored in a job's row."""
        return json.dumps(asdict(self), sort_keys=True) if self.own else self.family

    @classmethod
    def from_text(cls, text: str) -> "WeightFingerprints":
        return cls(**json.loads(text)) if text.startswith("{") else cls(text)


class StageWeights(NamedTuple):
    """Describes a stage's weights, as published by the replica that last changed them."""

    family: str  # the fingerprint of the family's weights
    fingerprint: str  # the fingerprint of the weights that the stage serves
    asked: str | None  # the weights that the stage's `user_config` asks for, if any
    fault: str | None  # the error, if the stage could not load the weights that were asked for
    at: float  # the time of publishing, by the replica's clock


def publish_weights(family: str, stage: str, weights: StageWeights) -> None:
    """Publish a stage's fingerprints. This blocks on Ray's head, so avoid event loops. Outside a cluster it does nothing."""
    if not head_store.is_connected():
        return
    known = fetch_weights(family, [stage]).get(stage)
    if weights.fault is None and known is not None and known.asked == weights.asked:
        weights = weights._replace(fault=known.fault)  # reported by another replica with the same config
    head_store.put(_key(family, stage), json.dumps(weights._asdict()))


def fetch_weights(family: str, stages: Iterable[str]) -> dict[str, StageWeights]:
    """Return what was published, by stage. Asks Ray's head."""
    if not head_store.is_connected():
        return {}
    keys = {_key(family, stage): stage for stage in stages}
    return {keys[key]: StageWeights(**json.loads(text)) for key, text in head_store.get_all(keys).items()}


def _key(family: str, stage: str) -> str:
    return f"weights/{family}/{stage}"
