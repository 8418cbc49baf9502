"""Alerts and dashboards: written files are current, metrics exist, and alerts fire when they should."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from deployments.telemetry.metric_table import METRICS
from k8s.alerts import FOLDER, RESOURCE, resource, rules
from k8s.dashboards import expressions
from k8s.dashboards.__main__ import files as dashboard_files
from tests.support.deployments.telemetry.prometheus import RAYS, needs_promtool

RUNBOOK = Path(__file__).parents[4] / "docs/runbook.md"
OURS = {name for metric in METRICS for name in metric.series}
NAMED = re.compile(r"\b(?:aiprod|ray)_[a-z0-9_]+")
ALERTS = {rule["alert"]: rule for rule in rules()["groups"][0]["rules"]}
WRITTEN = {RESOURCE: resource(), **dashboard_files()}


@pytest.mark.parametrize("path", WRITTEN, ids=lambda path: path.name)
def test_written_files_are_current(path):
    assert path.read_text(encoding="utf-8") == WRITTEN[path], "run: python -m k8s.alerts; python -m k8s.dashboards"


def test_every_metric_that_is_named_exists():
    asked = [(name, alert["expr"]) for name, alert in ALERTS.items()] + list(expressions())
    unknown = {where: names - OURS - RAYS for where, expression in asked if (names := set(NAMED.findall(expression))) - OURS - RAYS}
    assert unknown == {} and len(asked) > 40


def test_every_metric_is_on_a_dashboard():
    looked_at = {name for _, expression in expressions() for name in NAMED.findall(expression)}
    assert {metric.name for metric in METRICS if not looked_at & set(metric.series)} == set()


def test_the_runbook_says_of_each_alert_what_it_means_and_what_to_do():
    sections = dict(re.findall(r"^## (Aiprod\w+)\n(.*?)(?=^## |\Z)", RUNBOOK.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL))
    assert list(sections) == list(ALERTS)
    for name, alert in ALERTS.items():
        assert alert["annotations"]["runbook"] == f"docs/runbook.md#{name.lower()}" and alert["labels"]["severity"] in ("page", "ticket")
    for name, text in sections.items():
        assert all(f"**{word}**" in text for word in ("Means", "Do")), name
        assert f"**Severity** `{ALERTS[name]['labels']['severity']}`" in text, name


def promtool(*arguments):
    answer = subprocess.run(["promtool", *arguments], capture_output=True, text=True, check=False)
    assert answer.returncode == 0, answer.stdout + answer.stderr


@needs_promtool
def test_promtool_reads_the_rules():
    promtool("check", "rules", str(FOLDER / "rules.yaml"))


@needs_promtool
def test_promtool_reads_what_dashboards_ask(tmp_path):
    asked = [expression.replace("$__rate_interval", "5m").replace("$family", ".*") for _, expression in expressions()]
    recorded = [{"record": f"asked:{number}", "expr": expression} for number, expression in enumerate(asked)]
    (tmp_path / "asked.yaml").write_text(yaml.safe_dump({"groups": [{"name": "asked", "rules": recorded}]}))
    promtool("check", "rules", str(tmp_path / "asked.yaml"))


# What is read once a minute for half an hour, and whether the alert fires then: one time as it should not, another as it should.
DISPATCHER = 'dispatcher="a"'
FAILED = f'aiprod_jobs_ended_total{{family="m",status="failed",reason="internal",{DISPATCHER}}}'
INVALID = f'aiprod_jobs_ended_total{{family="m",status="failed",reason="invalid_media",{DISPATCHER}}}'
COMPLETED = f'aiprod_jobs_ended_total{{family="m",status="completed",reason="",{DISPATCHER}}}'
WAIT = 'aiprod_stage_queued_seconds_bucket{family="m",stage="denoiser",dispatcher="a",le="%s"}'
FREE = 'aiprod_disk_free_bytes{store="artifacts"}'
DISK = {'aiprod_disk_size_bytes{store="artifacts"}': "1000x40", 'aiprod_disk_reserve_bytes{store="artifacts"}': "10x40"}
UPTIME = f"aiprod_dispatcher_uptime_seconds{{{DISPATCHER}}}"
LATENCY = 'aiprod_api_seconds_bucket{operation="get_video",le="%s"}'
POLLS = 'aiprod_api_seconds_count{operation="get_video"}'
POLLED = {POLLS: "0+100x40", LATENCY % "3.0": "0+100x40", LATENCY % "+Inf": "0+100x40"}
COUNTED = {
    "AiprodJobsFail": FAILED,
    "AiprodAttemptsAreLost": f'aiprod_lease_losses_total{{reason="expired",{DISPATCHER}}}',
    "AiprodJobsArePutBack": f'aiprod_attempts_total{{family="m",outcome="put_back",{DISPATCHER}}}',
    "AiprodWebhooksGivenUp": f'aiprod_webhook_deliveries_total{{result="given_up",{DISPATCHER}}}',
}
CASES = [
    # A burst before a new dispatcher's first scrape counts; an old dispatcher's past does not.
    *((name, {series: "_x28 12x12", UPTIME: "_x28 9+60x12"}, True) for name, series in COUNTED.items()),
    *((name, {series: "_x28 12x12", UPTIME: "_x28 9000+60x12"}, False) for name, series in COUNTED.items()),
    ("AiprodJobsFail", {COMPLETED: "0x25 17x15", FAILED: "0x28 10x12", UPTIME: "9000+60x40"}, True),
    ("AiprodMetricsAbsent", {"aiprod_dispatchers": "1x40"}, False),
    ("AiprodMetricsAbsent", {"aiprod_dispatchers": "1x20 _x20"}, True),
    ("AiprodApplicationNotRunning", {'aiprod_application_running{application="m"}': "0x2 1x40"}, False),
    ("AiprodApplicationNotRunning", {'aiprod_application_running{application="m"}': "1x20 0x20"}, True),
    ("AiprodNoDispatcher", {"aiprod_dispatchers": "1x40"}, False),
    ("AiprodNoDispatcher", {"aiprod_dispatchers": "1x20 0x20"}, True),
    ("AiprodHeadIsLost", {"aiprod_head_silent_seconds": "2x40"}, False),
    ("AiprodHeadIsLost", {"aiprod_head_silent_seconds": "0x20 60+60x20"}, True),
    ("AiprodQueueIsOld", {'aiprod_queue_oldest_wait_seconds{family="m"}': "600x40"}, False),
    ("AiprodQueueIsOld", {'aiprod_queue_oldest_wait_seconds{family="m"}': "0+60x40"}, True),
    (
        "AiprodQueueNearlyFull",
        {
            'aiprod_queue_jobs{family="m",status="queued"}': "50x40",
            'aiprod_queue_jobs{family="m",status="in_progress"}': "80x40",
            "aiprod_queue_limit_jobs": "100x40",
        },
        False,
    ),
    (
        "AiprodQueueNearlyFull",
        {
            'aiprod_queue_jobs{family="m",status="queued"}': "50x40",
            'aiprod_queue_jobs{family="n",status="queued"}': "31x40",
            "aiprod_queue_limit_jobs": "100x40",
        },
        True,
    ),
    ("AiprodJobsFail", {COMPLETED: "0+50x40", FAILED: "0+2x40"}, False),
    ("AiprodJobsFail", {COMPLETED: "0+5x40", INVALID: "0+5x40"}, False),
    ("AiprodJobsFail", {COMPLETED: "0+5x40", INVALID.replace("invalid_media", "moderation_blocked"): "0+5x40"}, False),
    ("AiprodJobsFail", {COMPLETED: "0+10x40", FAILED: "0+1x40"}, True),
    ("AiprodAttemptsAreLost", {'aiprod_lease_losses_total{reason="expired",dispatcher="a"}': "0x25 1x15"}, False),
    ("AiprodAttemptsAreLost", {'aiprod_lease_losses_total{reason="expired",dispatcher="a"}': "5x25 7x15"}, False),
    ("AiprodAttemptsAreLost", {'aiprod_lease_losses_total{reason="expired",dispatcher="a"}': "5x25 8x15"}, True),
    ("AiprodJobsArePutBack", {f'aiprod_attempts_total{{family="m",outcome="put_back",{DISPATCHER}}}': "0x25 5x15"}, False),
    ("AiprodJobsArePutBack", {f'aiprod_attempts_total{{family="m",outcome="put_back",{DISPATCHER}}}': "7x25 17x15"}, False),
    ("AiprodJobsArePutBack", {f'aiprod_attempts_total{{family="m",outcome="put_back",{DISPATCHER}}}': "7x25 18x15"}, True),
    ("AiprodJobsArePutBack", {f'aiprod_attempts_total{{family="m",outcome="put_back",{DISPATCHER}}}': "0+2x40"}, True),
    (
        "AiprodStageHasNoReplica",
        {
            'aiprod_stage_replicas{family="m",stage="denoiser"}': "0x40",
            'aiprod_stage_jobs{family="m",stage="denoiser",state="queued"}': "0x40",
        },
        False,
    ),
    (
        "AiprodStageHasNoReplica",
        {
            'aiprod_stage_replicas{family="m",stage="denoiser"}': "0x40",
            'aiprod_stage_jobs{family="m",stage="denoiser",state="queued"}': "0x20 2x20",
        },
        True,
    ),
    ("AiprodStageIsTheBottleneck", {WAIT % "60.0": "0+95x40", WAIT % "120.0": "0+100x40", WAIT % "+Inf": "0+100x40"}, False),
    ("AiprodStageIsTheBottleneck", {WAIT % "60.0": "0+80x40", WAIT % "120.0": "0+100x40", WAIT % "+Inf": "0+100x40"}, True),
    ("AiprodWebhooksGivenUp", {'aiprod_webhook_deliveries_total{result="put_off",dispatcher="a"}': "0+1x40"}, False),
    ("AiprodWebhooksGivenUp", {'aiprod_webhook_deliveries_total{result="given_up",dispatcher="a"}': "0x20 1x20"}, True),
    ("AiprodWebhooksPileUp", {'aiprod_webhooks{state="waiting"}': "0+4x40", 'aiprod_webhooks{state="given_up"}': "500x40"}, False),
    ("AiprodWebhooksPileUp", {'aiprod_webhooks{state="waiting"}': "0+10x40"}, True),
    ("AiprodKeptStepsOverflow", {"aiprod_kept_bytes": "2500000000x80", "aiprod_kept_limit_bytes": "2000000000x80"}, False),
    ("AiprodKeptStepsOverflow", {"aiprod_kept_bytes": "4100000000x80", "aiprod_kept_limit_bytes": "2000000000x80"}, True),
    ("AiprodJobIsOld", {'aiprod_oldest_claimed_job_seconds{family="m"}': "0+60x40"}, False),
    ("AiprodJobIsOld", {'aiprod_oldest_claimed_job_seconds{family="m"}': "7000+60x40"}, True),
    ("AiprodDiskFillsUp", {**DISK, FREE: "300x40"}, False),
    ("AiprodDiskFillsUp", {**DISK, FREE: "900-1x40"}, False),
    ("AiprodDiskFillsUp", {**DISK, FREE: "300-1x40"}, True),
    ("AiprodDiskFillsUp", {**DISK, FREE: "100x40"}, True),
    ("AiprodDiskIsFull", {**DISK, FREE: "11x40"}, False),
    ("AiprodDiskIsFull", {**DISK, FREE: "100x20 0x20"}, True),
    ("AiprodApiIsSlow", {**POLLED, LATENCY % "1.0": "0+60x40"}, False),
    ("AiprodApiIsSlow", {**POLLED, LATENCY % "1.0": "0+40x40"}, True),
    ("AiprodApiIsSlow", {**dict.fromkeys(POLLED, "0+5x40"), LATENCY % "1.0": "0x40"}, False),
    ("AiprodRequestsAreRefused", {'aiprod_api_refusals_total{reason="queue_full"}': "0x30 3000x10"}, False),
    ("AiprodRequestsAreRefused", {'aiprod_api_refusals_total{reason="queue_full"}': "0+70x40"}, True),
]


def test_every_alert_has_a_case_that_fires_and_one_that_does_not():
    assert {(name, fires) for name in ALERTS for fires in (False, True)} == {(name, fires) for name, _, fires in CASES}


def test_series_of_the_cases_have_the_labels_of_their_metrics():
    labels = {name: {*metric.labels, "dispatcher", "le"} for metric in METRICS for name in metric.series}
    for series in (each for _, case, _ in CASES for each in case):
        assert set(re.findall(r'(\w+)="', series)) <= labels[series.partition("{")[0]], series


@needs_promtool
def test_each_alert_fires_when_it_should_and_not_otherwise(tmp_path):
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(rules()))
    tests = [_case(*case) for case in CASES]
    (tmp_path / "tests.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "evaluation_interval": "1m", "tests": tests}))
    promtool("test", "rules", str(tmp_path / "tests.yaml"))


def _case(name, series, fires):
    """promtool compares labels and annotations exactly; whether something fires, ALERTS itself says."""
    every = [{"series": each, "values": values} for each, values in series.items()]
    count = f'count(ALERTS{{alertname="{name}",alertstate="firing"}}) or vector(0)'
    return {
        "interval": "1m",
        "input_series": every,
        "promql_expr_test": [{"expr": count, "eval_time": "36m17s", "exp_samples": [{"labels": "{}", "value": int(fires)}]}],
    }
