"""Track which weights a family's stages have loaded, so that a dispatcher plans its next jobs for those weights.

A plan depends on the fingerprints of the weights, which change when a rollout brings new weights.
The dispatcher learns the fingerprints from three sources, because no single source is reliable:

1. The dispatcher asks one replica for the family's fingerprint. A response also shows that the family is up.
   The response is cached, so it may be out of date.
2. Each stage publishes its fingerprint in Ray's key-value store. During a rollout, old and new replicas overwrite
   each other's entry, so the entry may describe only some of the replicas.
3. A stage refuses a call that was planned for other weights, and names its own fingerprint in the error. That fingerprint
   overrides source 2 until the stage publishes something new, or for REFUSAL_TTL_SECONDS at most.

Only source 2 needs Ray's head. While the head is down, the entries that were read last are used.
"""

import time
from collections.abc import Container, Iterable, Mapping
from functools import partial

from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import WeightsChangedError
from deployments.head.cluster import RAY, Cluster
from deployments.head.last_answer import CachedHeadQuery
from deployments.messages.weights import StageWeights, WeightFingerprints

FAMILY_TTL_SECONDS = 10.0  # how long the family's fingerprint (source 1) is cached
PUBLISHED_TTL_SECONDS = 1.0  # how long the published fingerprints (source 2) are cached
REFUSAL_TTL_SECONDS = 10.0  # how long the fingerprint from a refusal (source 3) is used
LONG_AGO = float("-inf")  # a time that makes a cached value count as expired


def stage_to_ask(stages: Container[str]) -> str:
    """Return the stage to ask for the family's fingerprint.

    That is usually the text encoder, which has capacity to spare. Some models have no such stage. A remote model is asked
    through `engine`, and a model whose denoiser encodes the prompts through `vae_decoder`.
    """
    return next((stage for stage in ("engine", "text_encoder", "vae_decoder") if stage in stages), "text_encoder")


class KnownWeights:
    """Remembers which weights the stages of one family have."""

    def __init__(self, family: str, stages: Iterable[str], cluster: Cluster = RAY) -> None:
        self._family = family
        self._fingerprint = ""  # source 1
        self._asked_at = LONG_AGO  # when a replica was last asked for that fingerprint
        # Reads source 2 from Ray's head. `unknown` is the value until the head has answered for the first time.
        self._head = CachedHeadQuery(partial(cluster.fetch_weights, family, tuple(stages)), unknown=dict[str, StageWeights]())
        self._published: dict[str, StageWeights] = {}  # source 2, by stage
        self._refused: dict[str, tuple[float, str]] = {}  # source 3, by stage: the time of the refusal, and the fingerprint

    async def fetch(self, handles: Mapping[str, DeploymentHandle]) -> WeightFingerprints:
        """Refresh the sources whose cached values have expired, and return the weights of all stages."""
        if time.monotonic() - self._asked_at > FAMILY_TTL_SECONDS:
            self._fingerprint = await handles[stage_to_ask(handles)].fingerprint.remote(self._family)
            self._asked_at = time.monotonic()
        self.update(await self._head.get(max_age=PUBLISHED_TTL_SECONDS))
        return self.of_family(self._fingerprint)

    def forget(self) -> None:
        """Expire the family's cached fingerprint, so that the next job asks a replica again."""
        self._asked_at = LONG_AGO

    def update(self, published: Mapping[str, StageWeights]) -> None:
        """Store what the stages have published. A stage's new entry cancels its earlier refusal."""
        for stage, weights in published.items():
            if weights != self._published.get(stage):
                self._refused.pop(stage, None)
        self._published = dict(published)

    def note_refusal(self, refusal: WeightsChangedError) -> None:
        """Plan the next jobs for the weights of the replica that refused a call. Most replicas probably have those weights."""
        self.forget()
        if refusal.stage:
            self._refused[refusal.stage] = time.monotonic(), refusal.fingerprint

    def of_family(self, fingerprint: str) -> WeightFingerprints:
        """Return the weights of all stages, given the family's fingerprint. Entries published under another one are ignored."""
        now = time.monotonic()
        own = {stage: weights.fingerprint for stage, weights in self._published.items() if weights.family == fingerprint}
        own |= {stage: refused for stage, (at, refused) in self._refused.items() if now - at <= REFUSAL_TTL_SECONDS}
        return WeightFingerprints(fingerprint, {stage: each for stage, each in own.items() if each != fingerprint})
