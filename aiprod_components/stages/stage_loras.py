"""the LoRAs that a call names -> their files, read at the first use -> a stage's network with them"""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from functools import lru_cache

from aiprod_components.calls import LoraUse
from aiprod_components.errors import WeightsChangedError
from aiprod_components.families.base import Family
from aiprod_components.families.loras import LoraFile, lora_errors
from aiprod_components.models.lora import Lora
from aiprod_components.models.lora_fuser import LoraFuser

MOST_KEPT = 16  # in memory: twice as many as a request can name


class StageLoras:
    """The LoRAs of one network. Methods raise InvalidRequestError for one that is unknown or damaged."""

    def __init__(self, family: Family, fuser: LoraFuser) -> None:
        self._family, self._fuser = family, fuser
        self._kept = lru_cache(MOST_KEPT)(self._read)
        self._in_use: dict[tuple[str, str], Lora] = {}  # a batch may have more than are kept

    def load(self, uses: Sequence[LoraUse]) -> None:
        """Read the LoRAs of the next passes."""
        self._in_use = {(use.name, use.digest): self.get(use) for use in uses}

    def get(self, use: LoraUse) -> Lora:
        """Return a LoRA. Raises WeightsChangedError when its file is no longer the one that the call was planned with."""
        return self._in_use.get((use.name, use.digest)) or self._kept(use.name, use.digest)

    def fuse(self, uses: Sequence[LoraUse]) -> None:
        self._fuser.fuse([(self.get(use), use.scale) for use in uses])

    def beside(self, rows: Sequence[Sequence[LoraUse]]) -> AbstractContextManager[None]:
        """Give each row of a batch its own LoRAs and scales. A single row stands for all."""
        scales: dict[Lora, list[float]] = {}
        for number, row in enumerate(rows):
            for use in row:
                scales.setdefault(self.get(use), [0.0] * len(rows))[number] += use.scale
        return self._fuser.beside(list(scales.items()))

    def _read(self, name: str, digest: str) -> Lora:
        self._check(file := self._family.lora(name), digest)
        path = file.fetch()
        with lora_errors(file):
            lora = self._family.load_lora(path)
        self._check(file, digest)
        return lora

    def _check(self, file: LoraFile, digest: str) -> None:
        if digest not in ("", file.digest):
            raise WeightsChangedError(
                f"lora {file.name} was replaced after the job was planned; it is planned anew", family=self._family.name
            )
