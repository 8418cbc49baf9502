"""On Ray Serve, a request that harms its replica does not fail its neighbours."""

import pytest

from tests.support.faults.harmful import MODULE, NEIGHBOURS, harm_among_neighbours
from tests.support.faults.harmful_steps import KILLING_STEPS, LOSING_STEPS
from tests.support.graph import PATIENCE, deployment_of, graph_config, running_graph

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(3 * PATIENCE)]


@pytest.fixture(scope="module")
def harmed():
    config = graph_config()
    deployment_of(config, "denoiser").update(health_check_period_s=2, max_ongoing_requests=16)
    deployment_of(config, "dispatcher")["user_config"]["max_attempts"] = 3
    with running_graph(config, modules=[MODULE]) as graph:
        yield graph


def test_a_request_that_always_kills_its_replica_fails_alone(harmed):
    ended = harm_among_neighbours(harmed, KILLING_STEPS, first_number=0)
    assert (ended["harmful"], ended["neighbours"]) == ("worker_lost", {"completed": NEIGHBOURS}), ended
    assert ended["most_attempts_lost"] <= 1, ended


def test_a_lost_device_costs_each_job_one_attempt_at_most(harmed):
    ended = harm_among_neighbours(harmed, LOSING_STEPS, first_number=100)
    assert (ended["harmful"], ended["neighbours"]) == ("completed", {"completed": NEIGHBOURS}), ended
    assert ended["its_attempts_lost"] == 1 and ended["most_attempts_lost"] <= 1, ended
