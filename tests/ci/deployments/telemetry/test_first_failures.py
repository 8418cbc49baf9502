"""A real Prometheus with the shipped rules sees the first jobs that ever fail."""

import pytest

from k8s.alerts import rules
from k8s.dashboards import expressions
from tests.support.deployments.moderation.stand_in import moderations
from tests.support.deployments.telemetry.prometheus import needs_prometheus, reading
from tests.support.whole_server import SHORT, whole_server

FAILED = 'aiprod_jobs_ended_total{status="failed",reason="moderation_unavailable"}'
FIRING = 'ALERTS{alertname="AiprodJobsFail",alertstate="firing"}'


def without_delay():
    """The shipped rules, of which that on failures fires at once. `test_alerts.py` has its delay."""
    shipped = rules()
    (rule,) = (rule for rule in shipped["groups"][0]["rules"] if rule["alert"] == "AiprodJobsFail")
    del rule["for"]
    return shipped


@needs_prometheus
@pytest.mark.timeout(240)
def test_the_first_burst_of_failures_fires_its_alert_and_is_on_the_dashboard(tmp_path):
    with (
        moderations() as moderator,
        whole_server(tmp_path, moderation=moderator.settings()) as server,
        reading(tmp_path, {"aiprod": f"127.0.0.1:{server.server.port}"}, seconds=1, rules=without_delay()) as prometheus,
    ):
        assert prometheus.wait(lambda p: p.query(f"count_over_time({FAILED}[1m]) > 1"))
        assert prometheus.query(FIRING) == []
        panels = [
            (name, query.replace("$__rate_interval", "1m").replace("$family", ".*"))
            for name, query in expressions()
            if "aiprod_" in query and "quantile" not in query  # there is no quantile of nothing
        ]
        drawn = {name for name, query in panels if prometheus.query(query)}
        assert drawn == dict(panels).keys(), "each panel has a line before the first job"

        moderator.on_text = lambda text: None
        for video in [server.ask(SHORT) for _ in range(10)]:
            assert server.ended(video)["error"]["code"] == "moderation_unavailable"

        assert prometheus.wait(lambda p: p.query(FIRING))
        assert prometheus.wait(lambda p: p.query(f"sum(increase({FAILED}[15m])) >= 10"))
        assert prometheus.wait(lambda p: p.query(f"sum({FAILED}) == 10"))  # `increase` extrapolates, and may reach 10 a scrape earlier
        by_reason = next(query for name, query in panels if name.endswith("Failures by reason"))
        (line,) = prometheus.query(by_reason)
        assert (line["metric"], line["value"][1]) == ({"reason": "moderation_unavailable"}, "10")
