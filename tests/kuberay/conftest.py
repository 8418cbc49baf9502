"""Each file installs a service of its own, and uninstalls it. The hub is a stand-in with a tiny Wan."""

import sys
import time
from threading import Thread

import pytest

from tests.support.aiprod.kubernetes.overlays import publish
from tests.support.hub import Hub
from tests.support.kuberay.images import import_aiprod
from tests.support.kuberay.node import ADDRESS, add_storage_class, kubectl, set_gpus, state
from tests.support.kuberay.site import HUB_PORT, IMAGE, MODEL, TAG, Site


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    import_aiprod(f"{IMAGE}:{TAG}", f"{IMAGE}:next")
    with Hub(ADDRESS, HUB_PORT) as hub:
        publish(hub, MODEL, tmp_path_factory.mktemp("hub"))
        Thread(target=hub.serve_forever, daemon=True).start()
        yield
        hub.shutdown()


@pytest.fixture(scope="module")
def site(node, request):
    """A node with three cards and no storage class."""
    set_gpus(3)
    made = Site(state() / request.module.__name__.rpartition(".")[2])
    yield made
    made.uninstall()
    kubectl("delete", "storageclasses,persistentvolumes", "--all")


@pytest.fixture(scope="module")
def storage(site):
    add_storage_class("standard", volumes=3, is_default=True)
    add_storage_class("standard-rwx", volumes=1, mode="ReadWriteMany")


@pytest.fixture(scope="module")
def serving(site, storage):
    """The service after the manual's three commands."""
    site.init("--gpus", "H100:3", "--storage-class", "standard-rwx")
    site.serve()
    return site


@pytest.fixture(autouse=True)
def supervisors_log(site):
    """Add what the supervisor has done to the report of a test."""
    began = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    yield
    for pod in site.ready("app.kubernetes.io/component=supervisor"):
        sys.stdout.write(site.kubectl("logs", pod, "--timestamps", "--since-time", began))
