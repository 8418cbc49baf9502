"""Record the tracing spans of one step of a plan, in the replica that runs the step.

The step gets one span. Its children cover the wait in the queue, and each phase of the work.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import Any

from aiprod_components.plan import Work
from deployments.telemetry import span_names
from deployments.telemetry.spans import Span, TraceContext
from deployments.telemetry.traces import is_recorded, record

# A step of a plan may run many sampler steps. This type describes a finished range of them:
# (first sampler step, last sampler step, the sampler's total number of steps, the time at which the range ended).
SamplerStepRange = tuple[int, int, int, float]


class StepSpans:
    """Times the work on one step, as a context manager.

    The spans are recorded on exit, also after an error. `traceparent` is the W3C header that names the job's trace.
    If that trace is not being recorded, the phases are only timed.
    """

    def __init__(self, traceparent: str | None, job: str, *, step: str, stage: str, replica: str) -> None:
        parent = TraceContext.parse(traceparent)
        self._parent = parent if is_recorded(parent) else None
        self._name = span_names.STEP.format(step=step)
        self._attributes: dict[str, Any] = {
            span_names.JOB_ID: job,
            span_names.STEP_NAME: step,
            span_names.STAGE: stage,
            span_names.REPLICA: replica,
        }
        self._started = time.time()  # when the work began
        self._queued = 0.0  # the seconds that the step waited before the work began
        self._phases: list[tuple[str, float, float]] = []  # each phase's name, start and end
        self._work: Work | None = None  # the step's tokens and network calls
        # The sampler's progress, which the caller sets. Each range of sampler steps becomes a span.
        self.step_ranges: Sequence[SamplerStepRange] = ()

    @property
    def are_exported(self) -> bool:
        """Whether the spans will be exported."""
        return self._parent is not None

    def begin(self, *, queued: float, work: Work | None) -> None:
        """Record the start of the work. `queued` is the seconds that the step has waited since all its inputs were ready."""
        self._started = time.time()
        self._queued = queued
        self._work = work

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        started = time.time()
        try:
            yield
        finally:
            self._phases.append((name, started, time.time()))

    def seconds(self, *phases: str) -> float:
        """Return how long these phases took; 0 when there were none."""
        return sum(ended - started for name, started, ended in self._phases if name in phases)

    def __enter__(self) -> "StepSpans":
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if self._parent is not None:
            self._write(self._parent, None if kind is None else kind.__name__)

    def _write(self, parent: TraceContext, error: str | None) -> None:
        context = parent.child()
        end = time.time()
        ready = self._started - self._queued
        times = {span_names.QUEUED_SECONDS: self._queued, span_names.RUN_SECONDS: end - self._started}
        work = {} if self._work is None else {span_names.TOKENS: self._work.tokens, span_names.NETWORK_CALLS: self._work.network_calls}
        record(Span(self._name, context, parent, ready, end, self._attributes | times | work, error=error))
        record(Span(span_names.QUEUED, context.child(), context, ready, self._started, self._attributes))
        for name, started, ended in self._phases:
            inner = context.child()
            record(Span(name, inner, context, started, ended, self._attributes))
            if name == span_names.RUN:
                self._write_batches(inner, started)

    def _write_batches(self, parent: TraceContext, started: float) -> None:
        """Record a span for each mark: a few spans for any number of denoising steps."""
        for first, last, total, at in self.step_ranges:
            attributes = {**self._attributes, span_names.FIRST_STEP: first, span_names.LAST_STEP: last, span_names.STEPS: total}
            record(Span(span_names.BATCH.format(first=first, last=last), parent.child(), parent, started, at, attributes))
            started = at
