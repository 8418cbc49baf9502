"""Build the response to GET /metrics.

Gauges are computed from the job database and the state of the cluster. All other metrics are recorded by the
dispatchers and ingresses, and are merged here.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric as MetricFamily
from prometheus_client.registry import Collector

from deployments.config.settings import ApiArgs
from deployments.disks import DiskSpace
from deployments.jobs.gauges import Gauges
from deployments.jobs.records import IN_PROGRESS, QUEUED
from deployments.service.reports.live_graph import Graph
from deployments.telemetry import metric_table
from deployments.telemetry.metric_table import Metric
from deployments.telemetry.registry import merge_metrics
from deployments.version import find_version

__all__ = ["CONTENT_TYPE_LATEST", "render_metrics"]

VERSION = find_version()  # read once at startup, because a git checkout can change while the server runs

# A metric's values, by the values of its labels, such as {("miniature", "queued"): 3}. Without labels, the key is ().
Values = Mapping[tuple[str, ...], float]


def render_metrics(
    measured: Gauges,
    *,
    args: ApiArgs,
    applications: Mapping[str, str],
    graph: Graph,
    counters: Sequence[Iterable[MetricFamily]],
    disks: Mapping[str, DiskSpace] | None = None,
    requests: Sequence[Iterable[MetricFamily]] = (),
) -> bytes:
    """Return the metrics page in Prometheus' text format.

    - `measured`: the gauges read from the job database.
    - `applications`: the status of each Serve application, by name.
    - `graph`: the current state of the Serve graph, with its model families and their stages.
    - `counters`: one entry for each dispatcher, with its metrics.
    - `requests`: one entry for each ingress, with its metrics.

    A `MetricFamily` is Prometheus' term for one metric with all its series. It is unrelated to a model family.
    """
    gauges = {
        **_database_gauges(measured, families=list(graph["families"])),
        **_graph_gauges(graph),
        **_disk_gauges(disks or {}),
        metric_table.QUEUE_LIMIT: {(): args.queue.max_queued_of_all},
        metric_table.RESULT_CACHE_LIMIT: {(): args.cache.max_bytes},
        metric_table.RUNNING: {(name,): float(status == "RUNNING") for name, status in applications.items()},
        metric_table.DISPATCHERS: {(): len(counters)},
        metric_table.BUILD_INFO: {(VERSION,): 1},
    }
    gauge_families = [_family(metric, values) for metric, values in gauges.items()]
    process_families = merge_metrics([*counters, *requests])
    return generate_latest(_Page([*gauge_families, *process_families]))


def _database_gauges(measured: Gauges, *, families: Sequence[str]) -> dict[Metric, Values]:
    """Return the database's gauges. Families without jobs get a zero, because a series that comes and goes has gaps in a graph."""
    counts = {(family, status): 0 for family in families for status in (QUEUED, IN_PROGRESS)} | measured.jobs
    zeros = dict.fromkeys(families, 0.0)
    return {
        metric_table.QUEUE_JOBS: counts,
        metric_table.OLDEST_WAIT: {(family,): seconds for family, seconds in (zeros | measured.oldest).items()},
        metric_table.OLDEST_CLAIM: {(family,): seconds for family, seconds in (zeros | measured.oldest_claimed).items()},
        metric_table.WEBHOOKS: {(state,): number for state, number in measured.webhooks.items()},
        metric_table.RESULT_CACHE_BYTES: {(): measured.kept_bytes},
        metric_table.BATCH_LINES: {(): measured.batch_lines},
        metric_table.FILE_BYTES: {(): measured.file_bytes},
    }


def _disk_gauges(disks: Mapping[str, DiskSpace]) -> dict[Metric, Values]:
    return {
        metric_table.DISK_FREE: {(store,): space.free for store, space in disks.items()},
        metric_table.DISK_SIZE: {(store,): space.total for store, space in disks.items()},
        metric_table.DISK_RESERVE: {(store,): space.reserve for store, space in disks.items()},
    }


def _graph_gauges(graph: Graph) -> dict[Metric, Values]:
    stages = {(family, stage["name"]): stage for family, described in graph["families"].items() for stage in described["stages"]}
    states = ("running", "queued")
    return {
        metric_table.HEAD_SILENCE: {(): graph["head_silent_seconds"]},
        metric_table.PAUSED: {(): float(graph["paused"])},
        metric_table.STAGE_BUSY: {place: stage["busy"] or 0.0 for place, stage in stages.items()},
        metric_table.REPLICAS: {place: stage["replicas"] for place, stage in stages.items()},
        metric_table.STAGE_JOBS: {(*place, state): stage[state] for place, stage in stages.items() for state in states},
    }


def _family(metric: Metric, values: Values) -> MetricFamily:
    family = GaugeMetricFamily(metric.name, metric.help, labels=metric.labels)
    for labels, value in values.items():
        family.add_metric(labels, value)
    return family


class _Page(Collector):
    """Stands in as a registry for `generate_latest`, which only calls `collect`."""

    def __init__(self, families: Sequence[MetricFamily]) -> None:
        self._families = families

    def collect(self) -> Iterator[MetricFamily]:
        return iter(self._families)
