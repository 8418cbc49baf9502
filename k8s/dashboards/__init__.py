"""Grafana dashboards for the service and for its stages. `python -m k8s.dashboards` writes their JSON.

Panels are placed in the order in which they are listed. A test compares the metrics in all queries with the table of metrics, and Ray's own
with a running cluster.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

ACROSS, HEIGHT, WIDTH = 3, 8, 24
SOURCE = {"type": "prometheus", "uid": "${source}"}
FAMILY = 'family=~"$family"'
PROMPT_OPERATIONS = 'operation=~"create_video|get_video|list_videos"'
FAILURES = f'aiprod_jobs_ended_total{{{FAMILY},status="failed"}}'
# As in the alerts: with what a new dispatcher has counted before its first scrape.
IS_NEW = "on (dispatcher) aiprod_dispatcher_uptime_seconds < 900"
RECENT_FAILURES = f"({FAILURES} and {IS_NEW}) or increase({FAILURES}[15m])"


@dataclass(frozen=True)
class Panel:
    """A graph. Each query is an expression and its legend."""

    title: str
    unit: str
    queries: tuple[tuple[str, str], ...]
    about: str = ""


@dataclass(frozen=True)
class Dashboard:
    uid: str
    title: str
    panels: tuple[Panel, ...]


def rate(metric: str, by: str, *, where: str = FAMILY) -> str:
    return f"sum by ({by}) (rate({metric}{{{where}}}[$__rate_interval]))"


def quantile(q: float, histogram: str, by: str, *, where: str = FAMILY) -> str:
    return f"histogram_quantile({q}, {rate(f'{histogram}_bucket', f'{by}, le', where=where)})"


def quantiles(histogram: str, by: str, *, where: str = FAMILY) -> tuple[tuple[str, str], ...]:
    legend = " ".join(f"{{{{{name.strip()}}}}}" for name in by.split(","))
    # The comparison keeps series without observations, whose quantile is NaN, out of the legend.
    return tuple((f"{quantile(q, histogram, by, where=where)} >= 0", f"{legend} p{round(100 * q)}") for q in (0.5, 0.95))


SERVICE = Dashboard(
    "aiprod-service",
    "AIPROD: service",
    (
        Panel(
            "Jobs",
            "short",
            (
                (f"max by (family, status) (aiprod_queue_jobs{{{FAMILY}}})", "{{family}} {{status}}"),
                ("max(aiprod_queue_limit_jobs)", "limit"),
            ),
            "At the limit new jobs are refused with 429.",
        ),
        Panel("Lines of batches without a result", "short", (("max(aiprod_batch_lines)", "lines"),)),
        Panel("Oldest wait", "s", ((f"max by (family) (aiprod_queue_oldest_wait_seconds{{{FAMILY}}})", "{{family}}"),)),
        Panel("Time until the first claim", "s", quantiles("aiprod_job_wait_seconds", "family")),
        Panel("Time until completion", "s", quantiles("aiprod_job_seconds", "family, pipeline")),
        Panel("Ended jobs", "ops", ((rate("aiprod_jobs_ended_total", "family, status"), "{{family}} {{status}}"),)),
        Panel(
            "Failures by reason",
            "short",
            ((f"sum by (reason) ({RECENT_FAILURES}) > 0", "{{reason}}"), (f"sum({RECENT_FAILURES})", "all")),
            "Jobs that failed in the last 15 minutes.",
        ),
        Panel(
            "Noticed in finished videos",
            "ops",
            ((rate("aiprod_findings_total", "family, kind"), "{{family}} {{kind}}"),),
            "What the technical check saw or heard, such as black frames. It may be what prompts ask for.",
        ),
        Panel("Attempts by outcome", "ops", ((rate("aiprod_attempts_total", "family, outcome"), "{{family}} {{outcome}}"),)),
        Panel(
            "Lost leases",
            "ops",
            (("sum by (reason) (rate(aiprod_lease_losses_total[$__rate_interval]))", "{{reason}}"),),
            "expired: a dispatcher stopped its heartbeats; taken: another dispatcher claimed the job.",
        ),
        Panel(
            "Running",
            "bool",
            (
                ("min by (application) (aiprod_application_running)", "{{application}}"),
                ("max(aiprod_dispatchers)", "dispatchers"),
                ("min(aiprod_head_silent_seconds) == bool 0", "head"),
                ("max(aiprod_paused) == bool 0", "not paused"),
            ),
        ),
        Panel(
            "Webhooks",
            "ops",
            (("sum by (result) (rate(aiprod_webhook_deliveries_total[$__rate_interval]))", "{{result}}"),),
        ),
        Panel("Undelivered webhooks", "short", (("max by (state) (aiprod_webhooks)", "{{state}}"),)),
        Panel("HTTP", "reqps", (("sum by (route) (rate(ray_serve_num_http_requests_total[$__rate_interval]))", "{{route}}"),)),
        Panel("Versions", "bool", (("max by (version) (aiprod_build_info)", "{{version}}"),)),
        Panel("Oldest claimed job", "s", ((f"max by (family) (aiprod_oldest_claimed_job_seconds{{{FAMILY}}})", "{{family}}"),)),
        Panel(
            "Disks",
            "bytes",
            (
                ("min by (store) (aiprod_disk_free_bytes)", "{{store}} free"),
                ("max by (store) (aiprod_disk_reserve_bytes)", "{{store}} reserve"),
                ("max by (store) (aiprod_disk_size_bytes)", "{{store}} size"),
            ),
            "Of SQLite and of an artifact folder. New work is refused while less than the reserve is free.",
        ),
        Panel("API requests", "reqps", ((rate("aiprod_api_requests_total", "protocol, status", where=""), "{{protocol}} {{status}}"),)),
        Panel("Refusals by limit", "reqps", ((rate("aiprod_api_refusals_total", "reason", where=""), "{{reason}}"),)),
        Panel(
            "API latency",
            "s",
            quantiles("aiprod_api_seconds", "protocol, operation", where=PROMPT_OPERATIONS),
            "Inside the ingress, for requests that do not wait for a video.",
        ),
    ),
)

STAGES = Dashboard(
    "aiprod-stages",
    "AIPROD: stages",
    (
        Panel(
            "Busy share of replicas",
            "percentunit",
            ((f"max by (family, stage) (aiprod_stage_busy_ratio{{{FAMILY}}})", "{{family}} {{stage}}"),),
            "The shares of stages in one shared process add up.",
        ),
        Panel("Run time of steps", "s", quantiles("aiprod_stage_run_seconds", "family, stage")),
        Panel("Host time of steps", "s", quantiles("aiprod_stage_host_seconds", "family, stage")),
        Panel("Wait of steps for their stage", "s", quantiles("aiprod_stage_queued_seconds", "family, stage")),
        Panel(
            "Jobs at stages",
            "short",
            ((f"max by (family, stage, state) (aiprod_stage_jobs{{{FAMILY}}})", "{{family}} {{stage}} {{state}}"),),
        ),
        Panel("Replicas", "short", ((f"max by (family, stage) (aiprod_stage_replicas{{{FAMILY}}})", "{{family}} {{stage}}"),)),
        Panel("Steps", "ops", ((rate("aiprod_stage_run_seconds_count", "family, stage"), "{{family}} {{stage}}"),)),
        Panel("Steps from the result cache", "ops", ((rate("aiprod_cache_hits_total", "family, stage"), "{{family}} {{stage}}"),)),
        Panel(
            "Sampler steps",
            "ops",
            ((rate("aiprod_batch_size_count", "family, stage"), "{{family}} {{stage}}"),),
            "Counted for each request, also when several take a step together.",
        ),
        Panel(
            "Busy GPUs", "short", ((rate("aiprod_gpu_seconds_total", "family, stage"), "{{family}} {{stage}}"),), "GPU seconds per second."
        ),
        Panel("GPU utilization", "percent", (("ray_node_gpus_utilization", "{{instance}} {{GpuIndex}}"),)),
        Panel("GPU memory", "decmbytes", (("ray_node_gram_used", "{{instance}} {{GpuIndex}}"),)),
        Panel("Written to the artifact store", "Bps", ((rate("aiprod_object_store_bytes_total", "kind"), "{{kind}}"),)),
        Panel("Result cache", "bytes", (("max(aiprod_kept_bytes)", "used"), ("max(aiprod_kept_limit_bytes)", "limit"))),
        Panel("Files of batches", "bytes", (("max(aiprod_file_bytes)", "used"),)),
        Panel("Ray's object store", "bytes", (("sum by (instance) (ray_object_store_memory)", "{{instance}}"),)),
        Panel("Memory by node", "bytes", (("ray_node_mem_used", "{{instance}}"),)),
        Panel("CPU utilization by node", "percent", (("ray_node_cpu_utilization", "{{instance}}"),)),
    ),
)

DASHBOARDS = (SERVICE, STAGES)


def model(dashboard: Dashboard) -> dict[str, Any]:
    """Return a dashboard in Grafana's format."""
    return {
        "uid": dashboard.uid,
        "title": dashboard.title,
        "tags": ["aiprod"],
        "schemaVersion": 39,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {"list": [_source(), _families()]},
        "panels": list(_panels(dashboard)),
    }


def expressions() -> Iterator[tuple[str, str]]:
    """Return all queries, each with the name of its panel."""
    for dashboard in DASHBOARDS:
        for panel in dashboard.panels:
            yield from ((f"{dashboard.uid}: {panel.title}", expression) for expression, _ in panel.queries)


def _panels(dashboard: Dashboard) -> Iterator[dict[str, Any]]:
    width = WIDTH // ACROSS
    for number, panel in enumerate(dashboard.panels):
        yield {
            "id": number + 1,
            "type": "timeseries",
            "title": panel.title,
            "description": panel.about,
            "datasource": SOURCE,
            "gridPos": {"x": width * (number % ACROSS), "y": HEIGHT * (number // ACROSS), "w": width, "h": HEIGHT},
            "fieldConfig": {"defaults": {"unit": panel.unit, "min": 0}, "overrides": []},
            "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi"}},
            "targets": [
                {"refId": chr(ord("A") + place), "datasource": SOURCE, "expr": expression, "legendFormat": legend}
                for place, (expression, legend) in enumerate(panel.queries)
            ],
        }


def _source() -> dict[str, Any]:
    return {"name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus"}


def _families() -> dict[str, Any]:
    query = "label_values(aiprod_queue_jobs, family)"
    choice = {"includeAll": True, "multi": True, "allValue": ".*", "current": {"text": "All", "value": "$__all"}}
    return {"name": "family", "label": "Family", "type": "query", "datasource": SOURCE, "query": query, "refresh": 2, **choice}
