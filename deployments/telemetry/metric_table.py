"""Declare all Prometheus metrics. No label may contain a tenant or a prompt.

The metrics bypass Ray's exporter, because it only estimates the sums of histograms, adds a prefix to names, and changes its ports.
"""

from dataclasses import dataclass
from typing import Literal

# Each process keeps its own counters and histograms, so their series get a label that names the process:
# `dispatcher="NAME"` or `ingress="NAME"`.
DISPATCHER = "dispatcher"
INGRESS = "ingress"
# The upper bounds of histogram buckets: for durations, and for batch sizes.
DURATION_BUCKETS = (0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0)
BATCH_SIZE_BUCKETS = (1.0, 2.0, 4.0, 8.0, 16.0, 32.0)
# The kinds of defect that the automatic check of a finished video can find.
FINDING_KINDS = ("black", "no_motion", "flicker", "cut", "silence", "first_frame", "low_quality")


@dataclass(frozen=True)
class Metric:
    """Declares a metric. The name of a counter ends in _total; a histogram has the series _bucket, _sum and _count."""

    name: str
    kind: Literal["gauge", "counter", "histogram"]
    help: str
    labels: tuple[str, ...] = ()
    buckets: tuple[float, ...] = ()

    @property
    def series(self) -> tuple[str, ...]:
        return tuple(f"{self.name}{end}" for end in ("_bucket", "_sum", "_count")) if self.kind == "histogram" else (self.name,)


BUILD_INFO = Metric("aiprod_build_info", "gauge", "Always 1; the label is the version of the ingress that answered.", ("version",))
QUEUE_JOBS = Metric("aiprod_queue_jobs", "gauge", "Live jobs by status: queued, in_progress.", ("family", "status"))
OLDEST_WAIT = Metric("aiprod_queue_oldest_wait_seconds", "gauge", "Seconds that the oldest queued job has waited.", ("family",))
OLDEST_CLAIM = Metric(
    "aiprod_oldest_claimed_job_seconds", "gauge", "Seconds since the first claim of the oldest job that a dispatcher has.", ("family",)
)
QUEUE_LIMIT = Metric("aiprod_queue_limit_jobs", "gauge", "Largest number of queued jobs; more are refused.")
WEBHOOKS = Metric("aiprod_webhooks", "gauge", "Webhook events by state: waiting for delivery, given_up.", ("state",))
RESULT_CACHE_BYTES = Metric("aiprod_kept_bytes", "gauge", "Bytes in the result cache.")
RESULT_CACHE_LIMIT = Metric("aiprod_kept_limit_bytes", "gauge", "Bytes that the result cache may take before old steps are deleted.")
BATCH_LINES = Metric("aiprod_batch_lines", "gauge", "Lines of batches without a result. The queue's metrics leave their jobs out.")
FILE_BYTES = Metric("aiprod_file_bytes", "gauge", "Bytes of the batches' files: requests and results.")
DISK_FREE = Metric("aiprod_disk_free_bytes", "gauge", "Free bytes on the disk of a local store: database, artifacts.", ("store",))
DISK_SIZE = Metric("aiprod_disk_size_bytes", "gauge", "Size of the disk of a local store.", ("store",))
DISK_RESERVE = Metric("aiprod_disk_reserve_bytes", "gauge", "Free bytes below which new work is refused.", ("store",))
RUNNING = Metric("aiprod_application_running", "gauge", "1 if Serve reports the application as RUNNING, otherwise 0.", ("application",))
DISPATCHERS = Metric("aiprod_dispatchers", "gauge", "Dispatchers that answered the last scrape.")
HEAD_SILENCE = Metric("aiprod_head_silent_seconds", "gauge", "Seconds since Ray's head last answered the ingress; 0 while it answers.")
REPLICAS = Metric("aiprod_stage_replicas", "gauge", "Running replicas of a stage.", ("family", "stage"))
STAGE_JOBS = Metric("aiprod_stage_jobs", "gauge", "Jobs at a stage by state: running, or queued for it.", ("family", "stage", "state"))
STAGE_BUSY = Metric(
    "aiprod_stage_busy_ratio",
    "gauge",
    "Share of its replicas' last minute that a stage computed, from 0 to 1.",
    ("family", "stage"),
)
PAUSED = Metric("aiprod_paused", "gauge", "1 while the server is paused or drained, otherwise 0.")
UPTIME = Metric(
    "aiprod_dispatcher_uptime_seconds",
    "gauge",
    "Seconds since a dispatcher started, and its counters were 0; has the label dispatcher.",
)

JOBS_ENDED = Metric(
    "aiprod_jobs_ended_total",
    "counter",
    "Ended jobs by status; for failed ones the reason is the error's code.",
    ("family", "pipeline", "status", "reason"),
)
ATTEMPTS = Metric("aiprod_attempts_total", "counter", "Ended attempts at jobs by outcome.", ("family", "outcome"))
JOB_SECONDS = Metric(
    "aiprod_job_seconds", "histogram", "Seconds from a job's creation to its completion.", ("family", "pipeline"), DURATION_BUCKETS
)
WAIT_SECONDS = Metric(
    "aiprod_job_wait_seconds", "histogram", "Seconds from a job's creation to its first claim.", ("family",), DURATION_BUCKETS
)
STAGE_SECONDS = Metric(
    "aiprod_stage_run_seconds", "histogram", "Seconds that a step held its stage's device.", ("family", "stage"), DURATION_BUCKETS
)
HOST_SECONDS = Metric(
    "aiprod_stage_host_seconds",
    "histogram",
    "Seconds that a step took on the host, before and after it held the device.",
    ("family", "stage"),
    DURATION_BUCKETS,
)
STAGE_WAIT = Metric(
    "aiprod_stage_queued_seconds",
    "histogram",
    "Seconds that a step waited with its inputs ready.",
    ("family", "stage"),
    DURATION_BUCKETS,
)
BATCH_SIZE = Metric(
    "aiprod_batch_size",
    "histogram",
    "Requests that took a sampler step together, counted for each of them.",
    ("family", "stage"),
    BATCH_SIZE_BUCKETS,
)
GPU_SECONDS = Metric("aiprod_gpu_seconds_total", "counter", "Run seconds of steps times their GPUs.", ("family", "stage"))
CACHE_HITS = Metric("aiprod_cache_hits_total", "counter", "Steps whose result came from the result cache.", ("family", "stage"))
STORED_BYTES = Metric("aiprod_object_store_bytes_total", "counter", "Bytes that stages wrote to the artifact store.", ("family", "kind"))
FINDINGS = Metric(
    "aiprod_findings_total",
    "counter",
    f"Finished videos in which something was noticed, by its kind: {', '.join(FINDING_KINDS)}.",
    ("family", "kind"),
)
LEASE_LOSSES = Metric(
    "aiprod_lease_losses_total",
    "counter",
    "Lost claims on jobs: lease expired, or taken by another dispatcher.",
    ("reason",),
)
DELIVERIES = Metric(
    "aiprod_webhook_deliveries_total", "counter", "Webhook deliveries by result: delivered, put_off, given_up.", ("result",)
)

API_REQUESTS = Metric(
    "aiprod_api_requests_total",
    "counter",
    "Ended requests by their HTTP status, also over gRPC and Serve handles; 499 if the client left before an answer.",
    ("protocol", "operation", "status"),
)
API_REFUSALS = Metric("aiprod_api_refusals_total", "counter", "Requests that met a limit, by the error's code.", ("reason",))
API_SECONDS = Metric(
    "aiprod_api_seconds",
    "histogram",
    "Seconds from a request's start in an ingress until its answer begins, or its client leaves.",
    ("protocol", "operation"),
    DURATION_BUCKETS,
)

INGRESS_METRICS = (API_REQUESTS, API_REFUSALS, API_SECONDS)
METRICS = (
    *(QUEUE_JOBS, OLDEST_WAIT, QUEUE_LIMIT, WEBHOOKS, RESULT_CACHE_BYTES, RESULT_CACHE_LIMIT, RUNNING, DISPATCHERS, REPLICAS, STAGE_JOBS),
    *(JOBS_ENDED, ATTEMPTS, JOB_SECONDS, WAIT_SECONDS, STAGE_SECONDS, STAGE_WAIT, BATCH_SIZE, GPU_SECONDS, CACHE_HITS, STORED_BYTES),
    *(HEAD_SILENCE, FINDINGS, LEASE_LOSSES, DELIVERIES, BATCH_LINES, FILE_BYTES, BUILD_INFO),
    *(OLDEST_CLAIM, DISK_FREE, DISK_SIZE, DISK_RESERVE, HOST_SECONDS, STAGE_BUSY, PAUSED, UPTIME),
    *INGRESS_METRICS,
)
DISPATCHER_METRICS = (UPTIME, *(metric for metric in METRICS if metric.kind != "gauge" and metric not in INGRESS_METRICS))
