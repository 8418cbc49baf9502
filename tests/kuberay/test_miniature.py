"""The repository's overlay `kind` serves the miniature, also under locust."""

import os
import subprocess
import sys

import pytest

from deployments.version import RELEASE
from tests.support.kuberay.clients import PIPELINES, make_videos_of
from tests.support.kuberay.images import ROOT, import_aiprod
from tests.support.kuberay.node import TIMEOUT, until
from tests.support.kuberay.site import SMALL_PODS

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

DATABASE_AWAY = "the start waits"


@pytest.fixture(scope="module")
def miniature(site, storage):
    """Its database comes only after the API has failed to reach it more often than Serve tries a start."""
    import_aiprod(f"docker.io/library/aiprod:{RELEASE}-cpu")
    site.build_on(ROOT / "k8s/overlays/kind", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "aiprod"}, "data": SMALL_PODS})
    site.succeed("secret", site.overlay)
    site.succeed("apply", site.overlay)
    site.kubectl("scale", "deployment", "postgresql", "--replicas", "0")
    until(lambda: site.names("aiprod-api=yes"), "an API pod")
    until(lambda: site.run("logs", "ingress").stdout.count(DATABASE_AWAY) > 3, "an API without its database", pause=15)
    site.kubectl("scale", "deployment", "postgresql", "--replicas", "1")
    site.await_health()
    return site


def test_it_serves_five_pipelines_and_starts_the_flow_pool_from_zero(miniature):
    assert miniature.names("aiprod-pool=flow") == set()
    make_videos_of(miniature, PIPELINES)
    make_videos_of(miniature, ["optical_flow"])
    assert miniature.names("aiprod-pool=flow")


def test_no_request_of_locust_fails(miniature, tmp_path):
    server = ["--host", f"http://{miniature.address}:8000", "--grpc", f"{miniature.address}:9000"]
    command = [sys.executable, "-m", "loadtests", *server, "--seconds", "60", "--slo", "errors=0%", "--out", tmp_path]
    subprocess.run(command, env=os.environ | {"AIPROD_API_KEY": miniature.key}, cwd=ROOT, check=True, timeout=TIMEOUT)
