"""Set up every run of the tests, and divide it among processes. CONTRIBUTING.md describes the tiers."""

import gc
import os
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.support.shapes import install_checks, switch_checks
from tests.support.surroundings import settle

settle()
gc.disable()  # until all test modules are loaded: hardly any of their half million objects is garbage
# Before torch is loaded: two processes with as many threads as there are cores wait for each other.
os.environ.setdefault("OMP_NUM_THREADS", "1")
if "PYTEST_XDIST_WORKER" in os.environ:
    # Ray's workers stand back for all others by default, which here are the tests beside them.
    os.environ.setdefault("RAY_worker_niceness", "0")

SLOW = Path(__file__).parent / "slow"
CUDA = Path(__file__).parent / "cuda"
# These groups take longest, so they start first.
GRAPH = "graph"
OWN_CLUSTER = "cluster"
BROWSER = "browser"
DEVICE = "device"
RANKS = "ranks"
NEW_MODEL = "new_model"  # a folder whose tests share the fixture `made`, a trained model
FIRST = (GRAPH, OWN_CLUSTER, BROWSER, DEVICE, RANKS, NEW_MODEL)
# These fork from one server, whose imports take 20 s. Any other test that forks between them would replace it.
ON_A_DEVICE = ("stages/test_on_a_device.py", "stages/test_warm_up.py", "replica/test_small_gpu.py", "diffusers/test_generator.py")
ON_RANKS = ("diffusers/test_ranks.py", "vae/test_vae_ranks.py", "repository/test_shipped_configs.py")  # likewise
LAST_ON_GRAPH = "serve/test_shared_on_serve.py"  # removing its models again would restart the API

install_checks()
pytest.register_assert_rewrite("tests.support.commands", "tests.support.finishing")

from tests.support.graph import SHARED, graph  # noqa: E402
from tests.support.postgres import postgres  # noqa: E402
from tests.support.s3 import s3  # noqa: E402

__all__ = ["graph", "postgres", "s3"]


def group_of(item: pytest.Item) -> str:
    """Name the tests that one process runs in a row, because they share what takes long to start."""
    if GRAPH in item.fixturenames:
        return GRAPH
    if item.get_closest_marker(OWN_CLUSTER):
        return OWN_CLUSTER
    if BROWSER in item.fixturenames:
        return BROWSER
    if any(map(item.path.match, ON_A_DEVICE)):
        return DEVICE
    if any(map(item.path.match, ON_RANKS)):
        return RANKS
    if item.path.parent.name == NEW_MODEL and "made" in item.fixturenames:
        return NEW_MODEL
    return f"{item.path.parent.name}.{item.path.stem}"


def pytest_itemcollected(item: pytest.Item) -> None:
    group = group_of(item)
    # Other clusters follow the shared one in its process. Beside it, their agents get too little CPU to start within Ray's fixed 15 s.
    item.add_marker(pytest.mark.xdist_group(GRAPH if group == OWN_CLUSTER else group))
    if item.path.is_relative_to(SLOW):
        item.add_marker(pytest.mark.slow)
    if item.path.is_relative_to(CUDA):
        item.add_marker(pytest.mark.cuda)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    places = {group: place for place, group in enumerate(FIRST)}

    def place_of(item: pytest.Item) -> tuple[int, bool]:
        return places.get(group_of(item), len(FIRST)), item.path.match(LAST_ON_GRAPH)

    items.sort(key=place_of)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    switch_checks(item.path)


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """End the shared cluster with its last test: even idle it takes a fifth of a core."""
    if nextitem and group_of(item) == GRAPH != group_of(nextitem):
        SHARED.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    gc.freeze()  # or each collection would look through all these objects
    gc.set_threshold(10_000)  # at the default of 700 new objects, collections take a tenth of the time of the API's tests
    gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    """Free what a file leaves, and spare later collections what it keeps, such as the libraries that it has imported."""
    result = yield
    if nextitem and nextitem.path != item.path:
        gc.collect()
        gc.freeze()
    return result
