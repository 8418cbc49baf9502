"""Measure how much GPU memory sampler steps need, and admit as many requests to a batch as fit."""

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate

from deployments.replica.execution.batch_sizes import MAX_KINDS
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.working_memory import SAFETY_FACTOR


class StepMemory:
    """Tracks the bytes that one batch row needs, for each kind of step. Without a GPU it admits all requests.

    A row is one entry of the network's batch dimension. A request can have several, such as two with classifier-free guidance.
    A `kind` is a key that is equal for sampler steps that can be batched together.
    """

    def __init__(self, gpu: GPU) -> None:
        self._gpu = gpu
        # The bytes per row in the latest step of each kind. The maximum over all steps would be too high, because a step
        # that loads a LoRA or compiles the network needs more memory than the steps after it.
        self._row_bytes: dict[Hashable, float] = {}

    def admit(self, kind: Hashable, rows: Sequence[int]) -> int:
        """Return how many requests, counted from the first, fit into the free memory.

        `rows` has each request's number of rows. The first request is always admitted. If no step of this kind has been
        measured yet, all requests are admitted.
        """
        if len(rows) == 1 or kind not in self._row_bytes:
            return len(rows)
        free = self._gpu.free_bytes()  # other stages may share the GPU
        row_bytes = SAFETY_FACTOR * self._row_bytes[kind]  # with a safety margin
        # Count the requests, in order, for which the running total of rows still fits.
        fitting = sum(row_bytes * total <= free for total in accumulate(rows))
        return max(fitting, 1)

    @contextmanager
    def measure(self, kind: Hashable, *, rows: int) -> Iterator[None]:
        """Record the peak memory per row of the step that runs inside the `with` block. `rows` is the batch's total."""
        if (memory := self._gpu.memory) is None:  # there is no GPU
            yield
            return
        memory.reset_peak_memory_stats()
        before = memory.memory_allocated()
        yield
        if len(self._row_bytes) >= MAX_KINDS:  # keep the table from growing without limit
            self._row_bytes.clear()
        self._row_bytes[kind] = (memory.max_memory_allocated() - before) / rows
