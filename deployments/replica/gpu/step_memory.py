"""Measure what sampler steps take of a GPU's memory, and admit as many requests to a batch as fit."""

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate

from deployments.replica.execution.batch_sizes import MAX_KINDS
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.working_memory import MARGIN


class StepMemory:
    """Knows the bytes that a row of each kind needs. Without a GPU it admits all."""

    def __init__(self, gpu: GPU) -> None:
        self._gpu = gpu
        # Of the last step, not the largest: a step that loads a LoRA or compiles takes more than the next one.
        self._row_bytes: dict[Hashable, float] = {}

    def admit(self, kind: Hashable, rows: Sequence[int]) -> int:
        """Return how many requests with these rows fit into the memory that is free now. The first is always admitted."""
        if len(rows) == 1 or kind not in self._row_bytes:
            return len(rows)
        free = self._gpu.free_bytes()  # other stages may share the card
        return max(sum(MARGIN * self._row_bytes[kind] * total <= free for total in accumulate(rows)), 1)

    @contextmanager
    def measure(self, kind: Hashable, *, rows: int) -> Iterator[None]:
        """Note the peak of the step that is taken inside."""
        if (memory := self._gpu.memory) is None:
            yield
            return
        memory.reset_peak_memory_stats()
        before = memory.memory_allocated()
        yield
        if len(self._row_bytes) >= MAX_KINDS:
            self._row_bytes.clear()
        self._row_bytes[kind] = (memory.max_memory_allocated() - before) / rows
