"""Which pods give up their GPUs in an upgrade, and when. tests/kuberay has whole upgrades."""

from dataclasses import replace

import pytest

from aiprod.kubernetes.cluster.replicas import Replica
from aiprod.kubernetes.cluster.service import Cluster, Pod, Resources
from aiprod.kubernetes.supervisor.handover import choose_pods_to_delete, has_proven_itself, is_stuck, plan_handovers

TAKER = Pod("new", "h100", "b", "Pending", False, 0, None, "1 Insufficient nvidia.com/gpu", "ray", has_started=False, gpus=1)
WITH_MEMORY = {"requests": {"memory": 8}}
HELD = {"a": "denoiser text_encoder", "b": "denoiser", "c": "denoiser"}


def givers(takers, *, held=HELD, may_stop=False, **changes):
    pod = Pod("", "h100", "a", "Running", True, 0, "node", None, "ray", gpus=1)
    pods = [replace(pod, name=name, address=name, **changes.get(name, {})) for name in held]
    replicas = [Replica("wan", stage, "RUNNING", name) for name, stages in held.items() for stage in stages.split()]
    return "".join(pod.name for pod in choose_pods_to_delete(takers, pods, replicas, may_stop=may_stop))


CASES = {
    "one pod for each that waits": ("b", [TAKER], {}),
    "every stage keeps a replica": ("bc", [TAKER] * 3, {}),
    "unless the cluster may stop": ("bca", [TAKER] * 3, {"may_stop": True}),
    "the API stays up even then": ("", [TAKER], {"may_stop": True, "held": {"a": "denoiser ingress"}}),
    "an idle pod goes first": ("d", [TAKER], {"held": HELD | {"d": ""}}),
    "a replica that ends is no reserve": ("", [TAKER], {"held": {"a": "denoiser", "b": "denoiser"}, "b": {"phase": "Terminating"}}),
    "cards of another kind do not help": ("c", [TAKER], {"b": {"pool": "l4", "placement": "l4", "node": "other"}}),
    "ranks get cards of one node": ("bc", [replace(TAKER, gpus=2)], {}),
    "that node may have the others free": ("b", [replace(TAKER, gpus=2)], {"b": {"node": "other"}}),
    "the smallest pod that suffices": ("c", [TAKER], {"b": {"node": "other", "gpus": 2}}),
    "the largest taker chooses first": ("bc", [TAKER, replace(TAKER, gpus=2)], {"b": {"gpus": 2}, "may_stop": True}),
    "a renamed pool on the same nodes helps": ("b", [TAKER], {"b": {"pool": "renamed"}}),
    "a larger pod gets a whole node": ("bca", [replace(TAKER, gpus=4)], {"may_stop": True}),
    "but never a part that leaves it waiting": ("", [replace(TAKER, gpus=8)], {}),
    "memory is handed over too": ("b", [replace(TAKER, waits_for="1 Insufficient memory", requests={"memory": 8})], {"b": WITH_MEMORY}),
}


@pytest.mark.parametrize("case", CASES)
def test_the_old_cluster_gives_up(case):
    expected, takers, options = CASES[case]
    assert givers(takers, **options) == expected


@pytest.mark.parametrize(("gpus", "offers"), [(3, 0), (4, 1)])
def test_a_node_that_is_known_to_be_too_small_is_not_emptied(gpus, offers):
    held = Pod("a", "h100", "a", "Running", True, 0, "node", None, "ray", gpus=1)
    nodes = {"node": Resources({"nvidia.com/gpu": gpus})}
    assert len(plan_handovers([replace(TAKER, gpus=4)], [held], [], may_stop=True, nodes=nodes)) == offers


def cluster(**applications):
    def application(statuses):
        return {"status": "DEPLOYING", "serveDeploymentStatuses": {name: {"status": status} for name, status in statuses.items()}}

    return Cluster("b", {name: application(statuses) for name, statuses in applications.items()}, [])


def test_a_cluster_gets_no_gpu_before_its_applications_are_built_and_its_api_runs():
    model, api = {"denoiser": "UPDATING"}, {"ingress": "HEALTHY"}
    assert has_proven_itself(cluster(wan=model, api=api), [TAKER])
    for unproven in (cluster(), cluster(wan={}, api=api), cluster(wan=model, api={"ingress": "DEPLOY_FAILED"})):
        assert not has_proven_itself(unproven, [TAKER])
    assert has_proven_itself(cluster(wan=model, api={"ingress": "UPDATING"}), [replace(TAKER, has_api=True)])


def test_a_cluster_is_stuck_only_when_nothing_of_it_starts():
    new, waiting = cluster(wan={"denoiser": "UPDATING"}), Replica("wan", "denoiser", "STARTING", None)
    assert is_stuck(new, [TAKER], [waiting])
    assert not is_stuck(new, [replace(TAKER, node="node")], [waiting])
    assert not is_stuck(new, [TAKER], [replace(waiting, address="a")])
