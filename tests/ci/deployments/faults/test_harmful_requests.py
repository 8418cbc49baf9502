"""On Ray Serve, a request that harms its replica does not fail its neighbours, and a new config neither waits for calls nor delays them."""

import pytest

from deployments.config.settings import StageConfig
from tests.support.deployments.faults.chaos import await_all, pids_of, request
from tests.support.deployments.faults.counting import SLOW, wait_for
from tests.support.deployments.faults.hanging import hang_a_step
from tests.support.deployments.faults.harmful import MODULE, NEIGHBOURS, harm_among_neighbours
from tests.support.deployments.faults.harmful_steps import KILLING_STEPS, LOSING_STEPS
from tests.support.graph import TIMEOUT, deployment_of, graph_config, running_graph

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(3 * TIMEOUT)]


@pytest.fixture(scope="module")
def harmed():
    config = graph_config()
    deployment_of(config, "denoiser").update(health_check_period_s=2, max_ongoing_requests=16)
    deployment_of(config, "dispatcher")["user_config"]["max_attempts"] = 3
    with running_graph(config, modules=[MODULE]) as graph:
        yield graph


def change_denoiser(graph, **values):
    deployment_of(graph.config, "denoiser")["user_config"] |= values
    graph.deploy(graph.config, wait=True)


@pytest.mark.slow
def test_a_config_is_applied_while_a_long_call_runs_and_a_short_one_still_overtakes_it(harmed):
    with harmed.client() as client:
        long = client.post("/v1/videos", json=SLOW).json()["id"]
        wait_for(client, long, stage="denoiser")
        before = pids_of("denoiser")
        change_denoiser(harmed, batch=2)
        short = client.post("/v1/videos", json=request(300)).json()["id"]
        assert await_all(harmed, [short], patience=TIMEOUT)[short]["status"] == "completed"
        assert (client.get(f"/v1/videos/{long}").json()["current"]["stage"], pids_of("denoiser")) == ("denoiser", before)
        client.delete(f"/v1/videos/{long}")


@pytest.mark.slow
def test_a_lower_limit_in_the_config_ends_a_hang(harmed):
    ended = hang_a_step(harmed, number=301, lower_limit=lambda: change_denoiser(harmed, hung_seconds=20))
    assert (ended["status"], ended["is_replaced"]) == ("completed", True)
    assert ended["seconds"] < StageConfig().hung_seconds / 2  # the limit that it had is not waited for


def test_a_request_that_always_kills_its_replica_fails_alone(harmed):
    ended = harm_among_neighbours(harmed, KILLING_STEPS, first_number=0)
    assert (ended["harmful"], ended["neighbours"]) == ("worker_lost", {"completed": NEIGHBOURS}), ended
    assert ended["most_attempts_lost"] <= 1, ended


@pytest.mark.slow
def test_a_lost_device_costs_each_job_one_attempt_at_most(harmed):
    ended = harm_among_neighbours(harmed, LOSING_STEPS, first_number=100)
    assert (ended["harmful"], ended["neighbours"]) == ("completed", {"completed": NEIGHBOURS}), ended
    assert ended["its_attempts_lost"] == 1 and ended["most_attempts_lost"] <= 1, ended
