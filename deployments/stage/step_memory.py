"""Measure what sampler steps take of a GPU's memory, and admit as many requests to a batch as fit."""

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate

import torch

from deployments.stage.batch_sizes import MOST_KINDS

MARGIN = 1.1  # for the gaps between the allocator's blocks


class StepMemory:
    """Knows the bytes that a row of each kind needs. Without a GPU it admits all."""

    def __init__(self) -> None:
        # Of the last step, not the largest: a step that loads a LoRA or compiles takes more than the next one.
        self._row_bytes: dict[Hashable, float] = {}
        self._was_shared = False

    def admit(self, kind: Hashable, rows: Sequence[int]) -> int:
        """Return how many requests with these rows fit into the memory that is free now. The first is always admitted."""
        if len(rows) == 1 or kind not in self._row_bytes:
            return len(rows)
        unused, _ = torch.cuda.mem_get_info()  # other stages may share the card
        free = unused + torch.cuda.memory_reserved() - torch.cuda.memory_allocated()
        return max(sum(MARGIN * self._row_bytes[kind] * total <= free for total in accumulate(rows)), 1)

    def release(self) -> None:
        """Give back to the card what batches have taken, for other stages on it. PyTorch would keep it."""
        if self._was_shared:
            self._was_shared = False
            torch.cuda.empty_cache()

    @contextmanager
    def measure(self, kind: Hashable, *, rows: int, requests: int) -> Iterator[None]:
        """Note the peak of the step that is taken inside."""
        if not torch.cuda.is_initialized():
            yield
            return
        self._was_shared = self._was_shared or requests > 1
        torch.cuda.reset_peak_memory_stats()
        before = torch.cuda.memory_allocated()
        yield
        if len(self._row_bytes) >= MOST_KINDS:
            self._row_bytes.clear()
        self._row_bytes[kind] = (torch.cuda.max_memory_allocated() - before) / rows
