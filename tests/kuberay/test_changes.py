"""Changes on a node whose GPUs are all in use. No call fails, and no job is lost."""

import shutil
from base64 import b64encode

import pytest

from tests.support.kuberay.clients import Clients
from tests.support.kuberay.images import import_image
from tests.support.kuberay.node import set_gpus, until
from tests.support.kuberay.site import IMAGE

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

WORKERS = "ray.io/node-type=worker"


@pytest.fixture(scope="module")
def serving(site, storage):
    site.init("--gpus", "H100:3", "--storage-class", "standard-rwx")
    site.keep_one_api_pod()
    return site


@pytest.fixture
def full(serving, tmp_path):
    """The name of a cluster that holds all three cards. Its overlay is copied to `previous`."""
    cluster = serving.fill_gpus()
    shutil.copytree(serving.overlay, tmp_path / "previous")
    return cluster


def restore_overlay(site, tmp_path):
    shutil.copytree(tmp_path / "previous", site.overlay, dirs_exist_ok=True)


def go_back_by_kubectl(site, tmp_path):
    restore_overlay(site, tmp_path)
    site.kubectl("apply", "--server-side", "--field-manager=aiprod", "--kustomize", site.overlay)


def set_arg(site, **args):
    with site.editing("serve_config.yaml") as config:
        config["applications"][0]["args"].update(args)  # the API's is the same object


def test_an_upgrade_that_needs_every_gpu_gets_them_and_the_old_cluster_ends(serving, full):
    serving.set_tag("next")
    with Clients(serving):
        serving.serve()
        assert serving.await_one_cluster(holding=3) != full
    assert {pod["spec"]["containers"][0]["image"] for pod in serving.pods(WORKERS)} == {f"{IMAGE}:next"}


def test_going_back_from_an_image_that_cannot_start_takes_only_kubectl(serving, full, tmp_path):
    import_image([f"{IMAGE}:broken"], {}, Env=["PATH=/usr/bin"], User="10001:10001")
    workers = serving.names(WORKERS)
    serving.set_tag("broken")
    serving.succeed("render", serving.overlay)
    with Clients(serving):
        done = serving.run("apply", serving.overlay, "--wait", "--timeout", "45")
        assert done.returncode == 1 and "aiprod-supervisor" in done.stderr and len(serving.clusters()) == 2
        go_back_by_kubectl(serving, tmp_path)
        assert serving.await_one_cluster(holding=3) == full
        serving.await_health()
    assert serving.names(WORKERS) == workers


def test_a_config_that_cannot_start_stops_nothing(serving, full, tmp_path):
    workers = serving.names(WORKERS)
    set_arg(serving, weights="/models/not-there")
    with Clients(serving):
        done = serving.apply()
        assert done.returncode == 1 and "/models/not-there" in done.stderr.splitlines()[-1] and "Traceback" not in done.stderr
        assert serving.succeed("status").stdout.startswith("failed: ")
        restore_overlay(serving, tmp_path)
        serving.serve()
        assert serving.await_one_cluster(holding=3) == full
    assert serving.names(WORKERS) == workers


def test_a_variable_that_stops_the_new_stages_spares_the_old_cluster_which_gets_its_gpus_back(serving, full, tmp_path):
    serving.set_denoisers(1)
    serving.set_variable("AIPROD_DEVICE", "misspelt")
    with Clients(serving):
        done = serving.apply()
        assert done.returncode == 1 and "misspelt" in done.stderr.splitlines()[-1]
        until(lambda: len(serving.ready(f"aiprod-pool=h100,ray.io/cluster={full}")) == 3, "three cards with replicas")
        go_back_by_kubectl(serving, tmp_path)
        assert serving.await_one_cluster(holding=3) == full


def test_a_changed_argument_variable_and_secret_have_reached_the_pods_when_apply_succeeds(serving, full):
    serving.set_denoisers(1)
    set_arg(serving, reference=True)
    serving.set_variable("GREETING", "hello")
    serving.kubectl("patch", "secret", "aiprod", "--patch", f"data: {{HF_TOKEN: {b64encode(b'hf_new').decode()}}}")
    with Clients(serving):
        serving.serve()
        behind_the_service = serving.behind_the_service()
        assert serving.in_pod(f"aiprod-api=yes,ray.io/cluster={behind_the_service}", "printenv", "GREETING", "HF_TOKEN") == "hello\nhf_new"
        assert serving.await_one_cluster() == behind_the_service != full
    assert serving.names("ray.io/serve=true") == serving.names("aiprod-api=yes")


def test_on_one_gpu_videos_pause_and_the_api_stays_up_also_when_kubectl_changes_a_variable(serving):
    serving.set_denoisers(1)
    serving.serve()
    old = serving.await_one_cluster(holding=1)
    set_gpus(1)
    serving.set_variable("GREETING", "again")
    with Clients(serving):
        serving.kubectl("apply", "--server-side", "--force-conflicts", "--kustomize", serving.overlay)
        until(lambda: old not in serving.clusters(), "the end of the old cluster")
    assert serving.in_pod("aiprod-pool=h100", "printenv", "GREETING") == "again"
