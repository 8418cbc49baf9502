"""Apply the LoRAs that a call names to a stage's network, either fused into its weights or separately for each batch row."""

from collections.abc import Sequence
from contextlib import AbstractContextManager

from aiprod_components.calls import LoraUse
from aiprod_components.families.base import Family
from aiprod_components.lora.files import Lora
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.lora_cache import lora_cache_of


class StageLoras:
    """Applies LoRAs to one network. Its methods raise InvalidRequestError for a LoRA that is unknown or damaged.

    A `LoraUse` is a call's entry for one LoRA, with its name, its file's digest and its scale. A `Lora` holds the weights.
    """

    def __init__(self, family: Family, fuser: LoraFuser) -> None:
        self._fuser = fuser
        self._cache = lora_cache_of(family)
        # The LoRAs of the current batch, by (name, digest). A batch may use more LoRAs than fit in the cache, so these
        # references keep them in RAM even if the cache evicts them.
        self._in_use: dict[tuple[str, str], Lora] = {}

    def load(self, uses: Sequence[LoraUse]) -> None:
        """Read the LoRAs that the next forward passes need, and keep them in RAM until the next `load`."""
        self._in_use = {(use.name, use.digest): self.get(use) for use in uses}

    def get(self, use: LoraUse) -> Lora:
        """Return a LoRA's weights. Raises WeightsChangedError if its file has changed since the call was planned."""
        return self._in_use.get((use.name, use.digest)) or self._cache.get(use)

    def fuse(self, uses: Sequence[LoraUse]) -> None:
        """Merge these LoRAs, with their scales, into the network's weights."""
        self._fuser.fuse([(self.get(use), use.scale) for use in uses])

    def apply_unfused(self, rows: Sequence[Sequence[LoraUse]]) -> AbstractContextManager[None]:
        """Return a context manager that applies LoRAs in addition to the network's weights, without fusing them.

        `rows` lists the LoRAs for each row of the batch. If `rows` has a single entry, that entry applies to the whole batch.
        """
        scales: dict[Lora, list[float]] = {}  # each LoRA's scale in each row; 0 in the rows that do not use it
        for number, row in enumerate(rows):
            for use in row:
                scales.setdefault(self.get(use), [0.0] * len(rows))[number] += use.scale
        return self._fuser.apply_unfused(list(scales.items()))
