"""Hold the counters and histograms of one dispatcher or ingress, and merge those of several processes.

Each series has its process's name as a label, because its values restart at zero when that process restarts.
A `MetricFamily` is Prometheus' term for all series of one metric.
"""

import time
from collections.abc import Iterable, Sequence
from itertools import chain

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from prometheus_client.metrics_core import Metric as MetricFamily

from deployments.telemetry.metric_table import UPTIME, Metric


class Registry:
    """Holds the counters and histograms of one process. Thread-safe.

    `label` is the Prometheus label that tells processes apart. With "dispatcher", each series gets `dispatcher="NAME"`.
    """

    def __init__(self, metrics: Sequence[Metric], *, label: str) -> None:
        self._label = label
        self._registry = CollectorRegistry(auto_describe=False)
        self._counters = {m: Counter(m.name, m.help, m.labels, registry=self._registry) for m in metrics if m.kind == "counter"}
        self._histograms = {
            m: Histogram(m.name, m.help, m.labels, registry=self._registry, buckets=m.buckets) for m in metrics if m.kind == "histogram"
        }
        if UPTIME in metrics:
            started_at = time.monotonic()
            uptime = Gauge(UPTIME.name, UPTIME.help, registry=self._registry)
            uptime.set_function(lambda: time.monotonic() - started_at)

    def create_series(self, series: Iterable[tuple[Metric, dict[str, str]]]) -> None:
        """Create these series with the value 0 unless they exist, so that Prometheus can see their first increase."""
        for metric, labels in series:
            instruments = self._counters if metric.kind == "counter" else self._histograms
            instruments[metric].labels(**labels)

    def add(self, metric: Metric, amount: float = 1, **labels: str) -> None:
        self._counters[metric].labels(**labels).inc(amount)

    def observe(self, metric: Metric, value: float, **labels: str) -> None:
        self._histograms[metric].labels(**labels).observe(max(value, 0.0))

    def collect(self, name: str) -> list[MetricFamily]:
        """Return all series, labelled with the process's `name`, as plain data that can be sent to another process."""
        return [_with_label(family, {self._label: name}) for family in self._registry.collect()]


def _with_label(family: MetricFamily, label: dict[str, str]) -> MetricFamily:
    """Add the label, and leave out the `_created` series that the library adds for each one."""
    named = MetricFamily(family.name, family.documentation, family.type)
    named.samples = [
        sample._replace(labels={**sample.labels, **label}) for sample in family.samples if not sample.name.endswith("_created")
    ]
    return named


def merge_metrics(collected: Iterable[Iterable[MetricFamily]]) -> list[MetricFamily]:
    """Join the metrics of several processes, so that each name occurs once."""
    families: dict[str, MetricFamily] = {}
    for family in chain.from_iterable(collected):
        if family.name in families:
            families[family.name].samples.extend(family.samples)
        else:
            families[family.name] = family
    return list(families.values())
