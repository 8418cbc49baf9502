"""Fixed GPUs follow the work: the division alone, and the policies of several applications."""

from itertools import pairwise
from types import SimpleNamespace

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st
from ray.serve.autoscaling_policy import _apply_app_level_autoscaling_config
from ray.serve.config import AutoscalingConfig, AutoscalingPolicy

from deployments.autoscaling import WorkPolicy
from deployments.autoscaling.board import the_board
from deployments.autoscaling.division import Bid, divide
from deployments.autoscaling.live_work import JobGroup, LiveWorkReader
from deployments.config.autoscaling import POLICY

START = 60
CONFIG = AutoscalingConfig(min_replicas=0, max_replicas=12, upscale_delay_s=0, downscale_delay_s=0)


def bid(ready, seconds, **more):
    usual = {"gpus": 1, "min_replicas": 1, "max_replicas": 100, "useful_replicas": 100 if seconds else 0}
    return Bid(ready=ready, due_seconds=seconds, **usual | more)


def divided(*bids):
    shares = {number: each.ready for number, each in enumerate(bids)}
    gpus = sum(each.gpus * each.ready for each in bids)
    return list(divide(gpus, dict(enumerate(bids)), shares, start=START).values())


DIVISIONS = {
    "by the pending seconds": ([bid(4, 80_000), bid(4, 30_000), bid(4, 10_000)], [8, 3, 1]),
    "not for a replica that works less than its start": ([bid(1, 179), bid(3, 0)], [1, 3]),
    "for one that works as long as its start": ([bid(1, 180), bid(3, 0)], [2, 2]),
    "not between two that are about as busy": ([bid(10, 5000), bid(10, 4200)], [10, 10]),
    "to a needed stage, however little it has": ([bid(0, 1), bid(4, 1e6)], [1, 3]),
    "not beyond what the jobs can use": ([bid(1, 1e6, useful_replicas=2), bid(5, 0)], [2, 4]),
    "not beyond max_replicas": ([bid(1, 1e6, max_replicas=3), bid(5, 0)], [3, 3]),
    "from several givers to ranks": ([bid(1, 1e6, gpus=2), bid(2, 0), bid(2, 0)], [2, 1, 1]),
    "from the giver that misses it least": ([bid(0, 1), bid(3, 100), bid(2, 10)], [1, 3, 1]),
    "not half a replica": ([bid(1, 1e6, gpus=2), bid(2, 0)], [1, 2]),
}


@pytest.mark.parametrize("case", DIVISIONS)
def test_gpus_move(case):
    bids, expected = DIVISIONS[case]
    assert divided(*bids) == expected


BIDS = st.builds(
    bid,
    st.integers(0, 6),
    st.floats(0, 1e5),
    gpus=st.sampled_from([1, 2, 4]),
    min_replicas=st.integers(0, 1),
    max_replicas=st.integers(1, 12),
    useful_replicas=st.integers(0, 12),
)


@seed(1)
@settings(max_examples=150, deadline=None, database=None)
@given(st.lists(BIDS, min_size=1, max_size=5), st.integers(0, 12))
def test_a_division_keeps_all_limits_and_leaves_no_usable_gpu(listed, spare):
    bids = dict(enumerate(listed))
    gpus = sum(each.gpus for each in listed) + spare
    shares = divide(gpus, bids, {name: each.ready for name, each in bids.items()}, start=START)
    free = gpus - sum(bids[name].gpus * count for name, count in shares.items())
    assert free >= 0
    for name, each in bids.items():
        assert each.min_replicas <= shares[name] <= each.max_replicas
        assert shares[name] == each.max_replicas or each.gpus > free


class ControllerStandIn:
    """Calls each application's policy as Serve does. Each has one deployment, `stages`.

    Replicas start at once, on as many `nodes` as there are, unless their application is `broken`.
    """

    def __init__(self, targets):
        self.targets = dict(targets)
        self.ready = dict(targets)
        self.work = dict.fromkeys(targets, ())
        self.calls = dict.fromkeys(targets, 0)
        self.broken = set()
        self.nodes = sum(targets.values())
        self.now = 0
        gpus = {"count": self.nodes, "deployments": {f"{name}.stages": 1 for name in targets}}
        self.policies = {name: self.load_policy(cards=[gpus]) for name in targets}

    @staticmethod
    def load_policy(**kwargs):
        named = {"policy_function": POLICY}
        pickled = AutoscalingPolicy(**named).get_serialized_policy_def()
        kind = AutoscalingPolicy.from_serialized_policy_def(named, pickled).get_policy()
        return _apply_app_level_autoscaling_config(kind(**kwargs))

    def run(self, seconds):
        for _ in range(seconds // 5):
            self.now += 5
            for name, policy in self.policies.items():
                self.targets[name] = policy({name: self.context(name)})[0][name]
                room = self.nodes - sum(self.ready.values()) + self.ready[name]
                self.ready[name] = 0 if name in self.broken else min(self.targets[name], room)
        return self.targets

    def context(self, name):
        return SimpleNamespace(
            app_name=name,
            deployment_name="stages",
            current_num_replicas=self.ready[name],
            target_num_replicas=self.targets[name],
            capacity_adjusted_min_replicas=0,
            capacity_adjusted_max_replicas=12,
            total_num_requests=self.calls[name],
            current_time=self.now,
            policy_state={},
            config=CONFIG,
        )


@pytest.fixture
def serve(monkeypatch):
    the_board.cache_clear()
    controller = ControllerStandIn({"a": 4, "b": 4})
    monkeypatch.setattr(LiveWorkReader, "read", lambda reader: controller.work[reader._application])
    yield controller
    the_board.cache_clear()


def jobs(count, horizon=0.0):
    return (JobGroup(count, {"stages": 40.0 * count}, horizon),)


def test_the_gpus_follow_the_traffic(serve):
    serve.work["a"] = jobs(100)
    assert serve.run(START) == {"a": 7, "b": 1}
    assert serve.run(2 * START) == {"a": 8, "b": 0}
    serve.work["b"] = jobs(1)
    assert serve.run(15) == {"a": 7, "b": 1}
    serve.work = {"a": jobs(100), "b": jobs(300)}
    assert serve.run(15) == {"a": 2, "b": 6}


def test_gpus_stay_where_they_are_without_work(serve):
    assert serve.run(20 * START) == {"a": 4, "b": 4}


def test_a_batch_takes_only_idle_gpus_and_gives_them_back(serve):
    serve.work = {"a": jobs(2000, horizon=80_000), "b": jobs(4)}
    assert serve.run(5 * START) == {"a": 4, "b": 4}
    serve.work["b"] = ()
    assert serve.run(3 * START) == {"a": 8, "b": 0}
    serve.work["b"] = jobs(100)
    assert serve.run(START) == {"a": 1, "b": 7}


def test_a_model_of_unknown_speed_keeps_its_gpus_while_it_has_calls(serve):
    serve.work = {"a": jobs(100), "b": None}
    serve.calls["b"] = 30
    assert serve.run(5 * START) == {"a": 4, "b": 4}
    serve.calls["b"] = 0
    assert serve.run(3 * START) == {"a": 8, "b": 0}
    serve.calls["b"] = 1
    assert serve.run(15) == {"a": 7, "b": 1}


def test_a_stage_that_fails_to_start_draws_no_gpus(serve):
    serve.broken = {"b"}
    serve.run(5)
    serve.work = {"a": jobs(10), "b": jobs(1000)}
    for _ in range(30):
        assert serve.run(START)["a"] >= 3


def test_a_stage_that_never_starts_seldom_costs_the_others_a_replica(serve):
    serve.broken = {"b"}
    serve.work = {"a": jobs(100), "b": jobs(100)}
    counts = [serve.run(5 * START)["a"] for _ in range(36)]
    assert sum(after < before for before, after in pairwise(counts)) == 2  # in three hours


def test_a_needed_stage_whose_nodes_are_lost_gets_a_gpu_of_the_others(serve):
    serve.work = {"a": jobs(100), "b": jobs(100)}
    serve.nodes = 4
    serve.ready["b"] = 0
    serve.run(11 * START)
    assert serve.ready["b"] >= 1


def test_a_shared_pool_gets_no_more_replicas_than_the_models_can_feed(serve):
    serve.policies["pool"] = _apply_app_level_autoscaling_config(WorkPolicy())
    serve.targets["pool"] = serve.ready["pool"] = serve.calls["pool"] = 0
    fed = tuple(JobGroup(100, {f"{name}.stages": 4000.0, "stages": 1000.0}) for name in "ab")
    serve.work = {"a": jobs(100), "b": jobs(100), "pool": fed}
    assert serve.run(15) == {"a": 4, "b": 4, "pool": 2}


def test_a_first_start_grows_only_when_every_deployment_has_a_replica(serve):
    serve.targets, serve.ready, serve.broken = {"a": 1, "b": 1}, {"a": 0, "b": 0}, {"b"}
    assert serve.run(5 * START) == {"a": 1, "b": 1}
    serve.broken = set()
    assert sum(serve.run(15).values()) == 8


def test_a_deployment_that_never_starts_does_not_keep_the_gpus_empty(serve):
    serve.targets, serve.ready, serve.broken = {"a": 1, "b": 1}, {"a": 0, "b": 0}, {"b"}
    serve.work["a"] = jobs(100)
    assert serve.run(11 * START)["a"] >= 7


@pytest.fixture
def new_cluster(serve):
    """Two applications without fixed cards begin under a backlog, and `b` waits for its first replica."""
    serve.policies = {name: _apply_app_level_autoscaling_config(WorkPolicy()) for name in serve.targets}
    serve.targets, serve.ready, serve.broken = {"a": 1, "b": 1}, {"a": 0, "b": 0}, {"b"}
    serve.work = {"a": jobs(100), "b": jobs(100)}
    serve.nodes = 24
    return serve


def test_a_new_cluster_under_a_backlog_grows_only_when_its_first_replicas_run(new_cluster):
    assert new_cluster.run(5 * START) == {"a": 1, "b": 1}
    new_cluster.broken = set()
    assert new_cluster.run(15) == {"a": 12, "b": 12}


def test_after_ten_minutes_only_the_application_that_waits_is_held(new_cluster):
    assert new_cluster.run(11 * START) == {"a": 12, "b": 1}


def test_a_deployment_that_has_run_grows_while_it_has_no_replica(new_cluster):
    new_cluster.broken, new_cluster.work = set(), {"a": (), "b": jobs(1)}
    new_cluster.run(15)
    new_cluster.broken = {"b"}
    new_cluster.run(15)
    new_cluster.work["b"] = jobs(100)
    assert new_cluster.run(5)["b"] == 12


def test_the_gpus_of_an_application_that_has_not_posted_are_left_to_it(serve):
    del serve.policies["b"]
    serve.work["a"] = jobs(100)
    assert serve.run(START)["a"] == 4


def test_a_deleted_application_is_forgotten_after_half_a_minute(serve):
    serve.run(5)
    del serve.policies["b"]
    serve.run(30)
    assert "b.stages" in the_board().maxima
    serve.run(5)
    assert "b.stages" not in the_board().maxima


def test_a_model_keeps_its_last_replica_for_two_starts_after_its_last_job(serve):
    serve.work = {"a": jobs(100), "b": jobs(1)}
    serve.run(3 * START)
    serve.work["b"] = ()
    assert serve.run(2 * START - 10)["b"] == 1
    assert serve.run(30)["b"] == 0


def test_an_empty_gpu_goes_to_the_deployment_that_would_finish_last():
    bids = {"a": bid(1, 10), "b": bid(1, 30), "c": bid(1, 20)}
    assert divide(4, bids, dict.fromkeys(bids, 1), start=START) == {"a": 1, "b": 2, "c": 1}
