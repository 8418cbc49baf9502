"""When a cluster that does not receive GPUs gives up its own. The clock and both clusters are stand-ins; tests/kuberay has real ones."""

from dataclasses import replace
from unittest.mock import create_autospec

import pytest

from aiprod.kubernetes.cluster.api_server import KubernetesError
from aiprod.kubernetes.cluster.replicas import Replica
from aiprod.kubernetes.cluster.service import HANDOVER_GATE, Cluster, Condition, Pod, Pool, Service
from aiprod.kubernetes.cluster.verdict import judge
from aiprod.kubernetes.supervisor import clusters, gpu_transfer

POOL = Pool("h100", 3, 1, 3, [], gpus=1, gates=[HANDOVER_GATE], placement="h100")
RUNNING = {"wan": {"status": "RUNNING"}}
HOLDER = Pod("", "h100", "old", "Running", True, 0, "node", None, "ray", gpus=1, placement="h100")
TAKER = replace(HOLDER, cluster="new", node=None, has_started=False, waits_for="1 Insufficient nvidia.com/gpu")
API = replace(HOLDER, name="api", pool="cpu", address="api", gpus=0, has_api=True)
HOUR = 3600


class Upgrade:
    """The old cluster has a denoiser on each card. A freed card goes to a waiting pod, unless somebody else takes it."""

    def __init__(self, monkeypatch, *, gpus, wanted):
        self.now, self.jobs, self.calls, self.is_stolen, self.is_mute = 0, 0, 0, False, False
        self.old, self.new = Cluster("old", {}, [POOL]), Cluster("new", {"wan": {"status": "DEPLOYING"}}, [POOL])
        self.holders = [replace(HOLDER, name=f"old-{number}", address=f"old-{number}") for number in range(gpus)]
        self.takers = [replace(TAKER, name=f"new-{number}") for number in range(wanted)]
        self.steps = create_autospec(clusters)
        self.steps.drain.side_effect = self._drain
        self.steps.end_pod.side_effect = self._end
        monkeypatch.setattr(gpu_transfer, "clusters", self.steps)
        monkeypatch.setattr(gpu_transfer, "monotonic", lambda: self.now)
        monkeypatch.setattr(gpu_transfer, "read_replicas", self._replicas)
        monkeypatch.setattr(gpu_transfer, "count_open_calls", lambda *_: self.calls)
        self._yielding = gpu_transfer.GPUTransfer(None, say=lambda _: None)

    def service(self, *, is_switched=False):
        roles = (self.new, None, [self.old]) if is_switched else (self.old, self.new, [])
        ready = {"Ready": Condition("True", "", "")}
        return Service("aiprod", "aiprod", 1, 1, None, False, ready, "", [POOL], *roles, [API, *self.holders, *self.takers])

    def go_on(self, seconds, *, is_downloading=False, **options):
        for _ in range(seconds // 3):
            self.now += 3
            try:
                self._yielding.step(self.service(**options), self.old, self.new, is_downloading=is_downloading)
            except KubernetesError:
                assert self.is_mute

    def _drain(self, *_):
        self.old = replace(self.old, is_drained=True)
        return self.jobs

    def _end(self, server, service, pod, *, has_jobs):
        self.holders.remove(pod)
        if not self.is_stolen and (waiting := [each for each in self.takers if each.node is None]):
            self.takers[self.takers.index(waiting[0])] = replace(waiting[0], node="node", has_started=True)

    def _replicas(self, server, service, cluster):
        if cluster is self.new:
            return []
        if self.is_mute:
            raise KubernetesError("no answer")
        return [
            Replica("api", "dispatcher", "RUNNING", "api"),
            *(Replica("wan", "denoiser", "RUNNING", pod.address) for pod in self.holders),
        ]


@pytest.fixture
def upgrade(monkeypatch):
    return lambda **sizes: Upgrade(monkeypatch, **sizes)


def test_the_last_replica_goes_only_when_the_new_cluster_has_been_stuck_and_the_jobs_have_ended(upgrade):
    both = upgrade(gpus=3, wanted=3)
    both.jobs = 1
    both.go_on(45)
    assert len(both.holders) == 1 and not both.steps.drain.called
    both.go_on(HOUR - 100)
    assert len(both.holders) == 1 and both.steps.drain.called and not both.steps.mark_given_up.called
    both.jobs = 0
    both.go_on(3)
    assert both.holders == []


def test_a_pod_that_the_autoscaler_removes_is_not_taken_for_a_stolen_gpu(upgrade):
    both = upgrade(gpus=2, wanted=2)
    both.jobs = 1
    both.holders.append(replace(HOLDER, name="idle", address="idle", pool="l4", placement="l4"))
    both.go_on(90)
    both.holders.pop()
    both.jobs = 0
    both.go_on(90)
    assert both.holders == []


def test_gpus_that_go_to_others_end_the_handover_and_stop_no_video(upgrade):
    both = upgrade(gpus=8, wanted=1)
    both.is_stolen = True
    both.go_on(HOUR)
    assert len(both.holders) == 6 and both.steps.mark_given_up.called and not both.steps.drain.called


def test_a_cluster_that_needs_more_gpus_than_there_are_fails_and_says_so(upgrade):
    both = upgrade(gpus=1, wanted=2)
    both.go_on(590)
    assert not both.steps.mark_given_up.called
    both.go_on(30)
    assert both.steps.mark_given_up.called and len(both.holders) == 1
    both.old, both.new = replace(both.old, is_drained=True), replace(both.new, is_hopeless=True)
    verdict = judge(both.service(), [], stale=None)
    assert verdict.outcome == "fails" and "Insufficient nvidia.com/gpu" in verdict.reason and "gets its GPUs back" in verdict.reason


def assert_given_up_after(both, seconds):
    both.go_on(seconds - 30)
    assert not both.steps.mark_given_up.called
    both.go_on(60)
    assert both.steps.mark_given_up.called


def waiting_for_other_nodes(upgrade):
    both = upgrade(gpus=1, wanted=0)
    both.old = replace(both.old, pools=[replace(POOL, gates=[])])
    both.takers = [replace(TAKER, pool="l4", placement="l4")]
    return both


def test_progress_restarts_the_deadline_but_not_a_pod_that_comes_and_goes(upgrade):
    both = waiting_for_other_nodes(upgrade)
    (waiting,) = both.takers
    both.go_on(500)
    for _ in range(5):
        both.takers = [replace(waiting, node="other", has_started=True)]
        both.go_on(30)
        both.takers = [waiting]
        both.go_on(30)
    assert_given_up_after(both, 300)


def test_the_deadline_begins_when_the_weights_are_downloaded(upgrade):
    both = waiting_for_other_nodes(upgrade)
    both.go_on(HOUR, is_downloading=True)
    assert_given_up_after(both, 600)


def test_the_deadline_begins_when_a_pod_that_hands_over_its_gpu_has_ended(upgrade):
    both = upgrade(gpus=1, wanted=1)
    both.holders = [replace(both.holders[0], phase="Terminating")]
    both.go_on(HOUR)
    both.holders = []
    assert_given_up_after(both, 600)


@pytest.mark.parametrize("ended_jobs", [0, 1])
def test_an_upgrade_waits_six_deadlines_for_each_next_job_to_end(upgrade, ended_jobs):
    both = upgrade(gpus=1, wanted=1)
    both.jobs = 2
    both.go_on(HOUR // 2)
    assert both.steps.drain.called
    both.jobs -= ended_jobs
    assert_given_up_after(both, HOUR if ended_jobs else HOUR // 2)


def test_a_pod_of_a_mute_cluster_is_not_given_time_for_its_jobs(upgrade):
    both = upgrade(gpus=1, wanted=1)
    both.is_mute = True
    both.go_on(360)
    assert both.steps.end_pod.call_args.kwargs == {"has_jobs": False}


def test_a_replaced_cluster_keeps_the_pod_that_has_both_a_gpu_and_its_api(upgrade):
    both = upgrade(gpus=2, wanted=0)
    both.holders[0] = kept = replace(both.holders[0], has_api=True)
    both.calls = 1
    both.go_on(60, is_switched=True)
    assert both.holders == [kept]


def test_pods_that_wait_for_another_kind_of_gpu_take_nothing(upgrade):
    both = waiting_for_other_nodes(upgrade)
    both.go_on(HOUR)
    assert {name for name, *_ in both.steps.method_calls} == {"mark_given_up"}


def test_a_pod_on_a_lost_node_holds_nothing_up(upgrade):
    both = upgrade(gpus=3, wanted=1)
    both.holders[0] = replace(both.holders[0], phase="Terminating", is_overdue=True)
    both.go_on(30)
    assert both.takers[0].node


@pytest.mark.parametrize("is_switched", [False, True])
def test_a_cluster_whose_head_never_answers_keeps_its_gpus_for_minutes_only(upgrade, is_switched):
    both = upgrade(gpus=1, wanted=1)
    both.is_mute = True
    both.go_on(240, is_switched=is_switched)
    assert not (both.steps.end_pod.called or both.steps.delete.called)
    both.go_on(120, is_switched=is_switched)
    assert both.steps.delete.called if is_switched else both.holders == []


def test_a_replaced_cluster_returns_its_gpus_after_its_jobs_and_ends_after_its_calls(upgrade):
    both = upgrade(gpus=3, wanted=0)
    both.jobs = both.calls = 1
    both.go_on(60, is_switched=True)
    assert len(both.holders) == 3 and both.steps.move_connections.call_count == 1
    both.jobs = 0
    both.go_on(60, is_switched=True)
    assert both.holders == [] and not both.steps.delete.called
    both.calls = 0
    both.go_on(3, is_switched=True)
    assert both.steps.delete.called


@pytest.mark.parametrize(("state", "outcome"), [({}, "serves"), ({"is_drained": True}, "waits"), ({"is_recovering": True}, "waits")])
def test_a_cluster_that_was_paused_serves_only_when_it_has_its_stages_again(upgrade, state, outcome):
    service = upgrade(gpus=1, wanted=0).service()
    assert judge(replace(service, active=Cluster("old", RUNNING, [POOL], **state), pending=None), [], stale=None).outcome == outcome
