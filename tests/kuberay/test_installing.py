"""The service installs on a cluster that is less kind than the manual's example."""

import os
import re
import subprocess

import pytest

from tests.support.kuberay.clients import make_video
from tests.support.kuberay.images import ROOT
from tests.support.kuberay.node import TIMEOUT, add_storage_class, create, kubectl
from tests.support.kuberay.site import IMAGE, TAG

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

SCREEN = 50  # lines
OPTIONS = ("--gpus", "H100:1", "--storage-class", "filestore", "--runtime-class", "nvidia")


def move_operator(old, new, *options):
    for words in (
        ["uninstall", "kuberay-operator", "--namespace", old],
        ["install", "kuberay-operator", f"{os.environ['KUBERAY_PROGRAMS']}/chart", "--namespace", new, *options],
    ):
        subprocess.run(["helm", *words, "--wait"], check=True, capture_output=True, timeout=TIMEOUT)


@pytest.fixture(scope="module")
def ordinary(site):
    """No class is the default, shared volumes stay root's, and KubeRay has the namespace and labels that its kustomization gives it."""
    add_storage_class("disks", volumes=3)
    add_storage_class("filestore", volumes=1, mode="ReadWriteMany", driver="filestore.example.com")
    move_operator("kuberay-system", "default", "--set", "nameOverride=kuberay")
    yield site
    move_operator("default", "kuberay-system")
    kubectl("delete", "runtimeclass", "nvidia", "--ignore-not-found")


def test_apply_names_what_the_cluster_lacks_and_changes_nothing(ordinary):
    kubectl("delete", "runtimeclass", "nvidia", "--ignore-not-found")
    ordinary.init(*OPTIONS)
    done = ordinary.apply()
    assert done.returncode == 1 and "--stores-class" in done.stderr and "RuntimeClass nvidia" in done.stderr
    assert ordinary.items("rayservices,persistentvolumeclaims") == []


def test_a_start_that_fails_for_a_volume_of_root_says_so_and_succeeds_when_applied_again(ordinary):
    create("node.k8s.io/v1", "RuntimeClass", "nvidia", handler="nvidia")
    ordinary.init(*OPTIONS, "--stores-class", "disks")
    failed = ordinary.apply()
    first, *_, last = failed.stderr.splitlines()
    assert failed.returncode == 1 and "may belong to root" in first and "Permission denied" in last
    status = ordinary.succeed("status").stdout
    assert status.startswith("failed: ") and len(status.splitlines()) <= SCREEN and "Traceback" not in status + failed.stderr

    page = (ROOT / "docs/clusters/kubernetes.md").read_text().partition("### A volume that belongs to root")[2]
    commands = re.search(r"```sh\n(.*?)```", page, re.DOTALL)[1]
    assert f"{IMAGE}:{TAG}" in commands
    subprocess.run(["sh", "-ec", commands], check=True, stdin=subprocess.DEVNULL, timeout=TIMEOUT)
    ordinary.serve()
    assert make_video(ordinary)
    assert {pod["spec"].get("runtimeClassName") for pod in ordinary.pods("aiprod-pool=h100")} == {"nvidia"}
    assert ordinary.in_pod("aiprod-api=yes", "printenv", "NVIDIA_VISIBLE_DEVICES") == "void"
