"""Apply the LoRAs that a call names to a stage's network, either fused into its weights or separately for each batch row."""

from collections.abc import Sequence
from contextlib import AbstractContextManager

from aiprod_components.calls import LoraUse
from aiprod_components.families.base import Family
from aiprod_components.lora.files import Lora
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.lora_cache import lora_cache_of


class StageLoras:
    """Applies LoRAs to one network. Its methods raise InvalidRequestError for a LoRA that is unknown or damaged."""

    def __init__(self, family: Family, fuser: LoraFuser) -> None:
        self._fuser = fuser
        self._cache = lora_cache_of(family)
        # By name and digest; held here, since a batch may use more LoRAs than the cache holds.
        self._in_use: dict[tuple[str, str], Lora] = {}

    def load(self, uses: Sequence[LoraUse]) -> None:
        """Keep the LoRAs for the next forward passes in RAM, and read those that are not there yet."""
        self._in_use = {(use.name, use.digest): self.get(use) for use in uses}

    def get(self, use: LoraUse) -> Lora:
        """Return a LoRA. Raises WeightsChangedError when its file is no longer the one that the call was planned with."""
        return self._in_use.get((use.name, use.digest)) or self._cache.get(use)

    def fuse(self, uses: Sequence[LoraUse]) -> None:
        """Merge these LoRAs, with their scales, into the network's weights."""
        self._fuser.fuse([(self.get(use), use.scale) for use in uses])

    def beside(self, rows: Sequence[Sequence[LoraUse]]) -> AbstractContextManager[None]:
        """Return a context in which each row of a batch has its own LoRAs and scales, applied without fusing them.

        If `rows` has a single entry, it applies to the whole batch.
        """
        scales: dict[Lora, list[float]] = {}
        for number, row in enumerate(rows):
            for use in row:
                scales.setdefault(self.get(use), [0.0] * len(rows))[number] += use.scale
        return self._fuser.apply_unfused(list(scales.items()))
