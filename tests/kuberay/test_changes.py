"""Upgrades, and the way back. No call fails, and no job is lost."""

import pytest

from tests.support.kuberay.clients import Clients
from tests.support.kuberay.images import import_image
from tests.support.kuberay.node import until
from tests.support.kuberay.site import IMAGE

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]


def test_going_back_from_an_image_that_cannot_start_takes_only_kubectl(serving):
    import_image([f"{IMAGE}:broken"], {}, Env=["PATH=/usr/bin"], User="10001:10001")
    cluster, workers = serving.await_one_cluster(), serving.names("ray.io/node-type=worker")
    previous = serving.set_tag("broken")
    serving.succeed("render", serving.overlay)
    with Clients(serving):
        done = serving.run("apply", serving.overlay, "--wait", "--timeout", "30")
        assert done.returncode == 1 and len(serving.clusters()) == 2
        serving.set_tag(previous)
        serving.succeed("render", serving.overlay)
        serving.kubectl("apply", "--server-side", "--field-manager=aiprod", "--kustomize", serving.overlay)
        assert serving.await_one_cluster() == cluster
        until(lambda: serving.run("status", "--check").returncode == 0, "a healthy service")
    assert serving.names("ray.io/node-type=worker") == workers
