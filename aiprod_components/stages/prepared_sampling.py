"""What a denoiser does on the host before a call's turn: it reads the LoRAs, and draws the first noise."""

import math
from dataclasses import dataclass
from typing import Any

from aiprod_components.calls import Denoise, Refine, Sample
from aiprod_components.families.base import Family
from aiprod_components.models.lora import Lora
from aiprod_components.stages.base import Progress
from aiprod_components.stages.lora_cache import lora_cache_of

FLOAT = 4  # bytes


@dataclass(frozen=True)
class PreparedSampling:
    """A call with what its stage has `drawn` for it, or None. Its `loras` stay in main memory while this is held."""

    call: Any
    drawn: Any = None
    loras: tuple[Lora, ...] = ()

    @classmethod
    def of(cls, call: Any) -> "PreparedSampling":
        """Take a call whether or not it was prepared."""
        return call if isinstance(call, cls) else cls(call)


class PreparesSampling:
    """The base of denoisers and refiners. It makes them a `PreparingStage`."""

    _family: Any

    def prepared_bytes(self, call: Any) -> int:
        family: Family = self._family
        noise = FLOAT * math.prod(family.grid.shape_of(call.video)) if _starts_video(call) else 0
        return noise + (lora_cache_of(family).unread_bytes(call.loras) if call.loras else 0)

    def prepare(self, call: Any, progress: Progress) -> PreparedSampling:
        loras: list[Lora] = []
        for use in call.loras:
            loras += lora_cache_of(self._family).read_ahead([use])
            progress.advance(0, 1)
        return PreparedSampling(call, self._draw(call) if _starts_video(call) else None, tuple(loras))

    def _draw(self, call: Any) -> Any:
        """Return what `start` would draw on the CPU, where noise is the same for every device."""
        raise NotImplementedError


def _starts_video(call: Any) -> bool:
    return isinstance(call, Denoise | Refine | Sample)
