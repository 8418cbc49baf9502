"""Changes while a backlog of long videos keeps every GPU in use. No call fails, no job is lost, and each change ends by itself."""

import shutil

import pytest

from tests.support.kuberay.clients import BACKLOG, Clients
from tests.support.kuberay.images import ROOT
from tests.support.kuberay.node import GPU, until
from tests.support.kuberay.site import deployment

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

GPU_PODS = "aiprod-pool=h100"
DEADLINE = "aiprod-progress-deadline-seconds"


@pytest.fixture(scope="module")
def serving(site, storage):
    site.init_for_backlog()
    site.serve()
    return site


@pytest.fixture
def full(serving, tmp_path):
    """The name of a cluster whose backlog has let it take all three GPUs. Its overlay is copied to `previous`."""
    shutil.copytree(serving.overlay, tmp_path / "previous")
    with Clients(serving, backlog=BACKLOG):
        yield serving.await_one_cluster(holding=3)


def restore_overlay(site, tmp_path):
    shutil.rmtree(site.overlay)
    shutil.copytree(tmp_path / "previous", site.overlay)


def count_gpus_by_pod(site):
    return [int(pod["spec"]["containers"][0]["resources"]["limits"][GPU]) for pod in site.pods(GPU_PODS)]


def test_an_upgrade_proves_itself_on_one_gpu_and_grows_after_the_switch(serving, full):
    serving.set_tag("next")
    serving.succeed("render", serving.overlay)
    serving.succeed("apply", serving.overlay)
    (new,) = until(lambda: serving.clusters() - {full}, "a new cluster")
    held = [0]

    def has_switched():
        gpus = serving.cards(new)
        if serving.behind_the_service() == new:
            return True
        held.append(gpus)
        return False

    until(has_switched, "the switch")
    assert max(held) == 1
    assert serving.await_one_cluster(holding=3) == new


def test_three_pods_of_one_gpu_become_one_pod_of_three_and_back(serving, full, tmp_path):
    with serving.editing("pools.yaml") as pools:
        next(pool for pool in pools["pools"] if pool["name"] == "h100").update(gpus=3, min=1, max=1)
    with serving.editing("serve_config.yaml") as config:
        for stage in config["applications"][0]["deployments"]:
            stage["autoscaling_config"]["max_replicas"] = 1
        denoiser = deployment(config, "denoiser")
        denoiser["placement_group_bundles"] = [{"CPU": 1, "GPU": 1}] * 2
        denoiser["placement_group_strategy"] = "STRICT_PACK"
        denoiser["placement_group_bundle_label_selector"] = [denoiser["ray_actor_options"].pop("label_selector")]
        denoiser["ray_actor_options"].update(num_cpus=1, num_gpus=1)
        del denoiser["max_replicas_per_node"]
    serving.serve()
    large = serving.await_one_cluster(holding=3)
    assert large != full and count_gpus_by_pod(serving) == [3]

    restore_overlay(serving, tmp_path)
    serving.serve()
    assert serving.await_one_cluster(holding=3) != large
    assert count_gpus_by_pod(serving) == [1, 1, 1]


def test_a_pod_that_never_starts_returns_its_gpu_at_the_deadline(serving, full, tmp_path):
    serving.kubectl("annotate", "rayservice", "aiprod", f"{DEADLINE}=150")
    shutil.copy(ROOT / "k8s/base/worker.yaml", serving.overlay)
    with serving.editing("worker.yaml") as pod:
        stuck = {name: pod["spec"]["containers"][0][name] for name in ("image", "imagePullPolicy", "securityContext")}
        stuck["env"] = [{"name": "POOL", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['aiprod-pool']"}}}]
        stuck["command"] = ["sh", "-c", '[ "$POOL" != h100 ] || exec sleep infinity']
        pod["spec"]["initContainers"] = [{"name": "stuck", **stuck}]
    done = serving.apply()
    assert done.returncode == 1 and "a pod of h100 has not started" in done.stderr.splitlines()[-1]
    assert "hands over" in done.stderr
    until(lambda: len(serving.ready(f"{GPU_PODS},ray.io/cluster={full}")) == 3, "three GPUs with replicas")
    verdict = serving.succeed("status").stdout.splitlines()[0]
    assert verdict.startswith("failed: ") and "a pod of h100 has not started" in verdict

    restore_overlay(serving, tmp_path)
    serving.serve()
    assert serving.await_one_cluster(holding=3) == full
