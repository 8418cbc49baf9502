"""List the Prometheus series of a dispatcher's counters and histograms: every combination of label values that can occur.

The dispatcher creates each series in advance, with the value 0. Prometheus counts only what a series gains between
two scrapes, so a series that first appeared with a burst of failures would hide that burst.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import product

from aiprod_components import errors
from deployments.failures import FAILURES, Failure
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, FINAL
from deployments.jobs.spans import LOST
from deployments.telemetry import metric_table
from deployments.telemetry.metric_table import DISPATCHER_METRICS, FINDING_KINDS, Metric

REQUEUED_OUTCOME = "put_back"  # outcome label of an attempt whose job is requeued

Series = tuple[Metric, dict[str, str]]  # a metric, and a value for each of its labels


def _failure_codes() -> set[str]:
    """Return the error codes that a job can fail with.

    They are two general codes, and the codes of all error classes for bad requests and for transient errors.
    """
    transient = [error_class for error_class, failure in FAILURES.items() if failure is not Failure.PERMANENT]
    codes = {errors.AiprodError.code, "worker_lost"}
    to_visit = [errors.InvalidRequestError, *transient]
    while to_visit:
        error_class = to_visit.pop()
        if issubclass(error_class, errors.AiprodError):
            codes.add(error_class.code)
            to_visit += error_class.__subclasses__()
    return codes


# For each metric, the values of its labels other than family, pipeline and stage.
# Each dict stands for all combinations of its values. A metric has several dicts if not all combinations can occur:
# for example, only a failed job has a `reason`.
LABEL_VALUES: Mapping[Metric, Sequence[Mapping[str, Collection[str]]]] = {
    metric_table.JOBS_ENDED: [
        {"status": (COMPLETED, CANCELLED), "reason": ("",)},
        {"status": (FAILED,), "reason": sorted(_failure_codes())},
    ],
    metric_table.ATTEMPTS: [{"outcome": (*FINAL, LOST, REQUEUED_OUTCOME)}],
    metric_table.STORED_BYTES: [{"kind": ("step", "video")}],
    metric_table.FINDINGS: [{"kind": FINDING_KINDS}],
    metric_table.LEASE_LOSSES: [{"reason": ("expired", "taken")}],
    metric_table.DELIVERIES: [{"result": ("delivered", "put_off", "given_up")}],
}


def list_series(family: str, pipelines: Collection[str], stages: Collection[str]) -> Iterator[Series]:
    """Yield every series that the jobs of a family can add to."""
    of_family = {"family": (family,), "pipeline": pipelines, "stage": stages}
    for metric in (metric for metric in DISPATCHER_METRICS if metric.kind != "gauge"):
        for row in LABEL_VALUES.get(metric, [{}]):
            choices = {**of_family, **row}
            for values in product(*(choices[label] for label in metric.labels)):
                yield metric, dict(zip(metric.labels, values, strict=True))
