"""In tests, shapes and types are checked at every call of the modules that state them; in production that costs nothing.

`make test` runs three processes side by side. One has all files with tests that need a cluster; the others share the rest.
"""

import gc
import os
import re
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from jaxtyping import install_import_hook
from xdist.scheduler import LoadScopeScheduling

from tests.surroundings import parse_beside_others, settle

settle()
parse_beside_others()
gc.disable()  # until all test modules are loaded: hardly any of their half million objects is garbage
# Before torch is loaded: two processes with as many threads as there are cores wait for each other.
if "PYTEST_XDIST_WORKER" in os.environ:
    os.environ.setdefault("OMP_NUM_THREADS", "1")
    # Ray's workers stand back for all others by default, which here are the tests beside them.
    os.environ.setdefault("RAY_worker_niceness", "0")

CHECKED = ("values", "tensors", "diffusion", "kernels", "media", "models", "stages", "watermarks")
ROOT = Path(__file__).parents[1]
SHAPED = [  # the modules of architectures that state shapes
    f"architectures.{file.parent.name}.{file.stem}"
    for file in ROOT.glob("aiprod_components/architectures/*/*.py")
    if "from jaxtyping import" in file.read_text(encoding="utf-8") and file.stem != "training"
]
# How a file says that its tests need a cluster: by a fixture that starts one, or by the mark.
NEEDS_CLUSTER = re.compile(r"\b(graph: Graph|cluster: [A-Z])|def test_\w+\([^)]*\bgraph[,)]|mark\.cluster\b")

CLUSTERS = "clusters"  # the scope of all these files
# Folders whose other files are one scope each: they share what takes seconds to make, checkpoints and processes or a browser.
TOGETHER = re.compile(r"tests/(ltx2|playground)/")

# Before anything imports them: a module that is loaded already stays unchecked.
install_import_hook([f"aiprod_components.{name}" for name in (*CHECKED, *SHAPED)], "beartype.beartype")

from tests.graph import SHARED, graph  # noqa: E402 - every test that needs the cluster shares this one

__all__ = ["graph"]


class BySide(LoadScopeScheduling):
    """No file is divided. All that need a cluster stay together: there is one at a time beside the shared one."""

    def _split_scope(self, nodeid: str) -> str:
        return scope_of(nodeid)


def scope_of(nodeid: str) -> str:
    file = nodeid.split("::")[0]
    folder = TOGETHER.match(file)
    return CLUSTERS if needs_cluster(file) else folder[0] if folder else file


@cache
def needs_cluster(file: str) -> bool:
    return NEEDS_CLUSTER.search((ROOT / file).read_text(encoding="utf-8")) is not None


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """End the shared cluster with the last test of its scope: even idle it takes a fifth of a core."""
    if "PYTEST_XDIST_WORKER" in os.environ and nextitem and scope_of(item.nodeid) == CLUSTERS != scope_of(nextitem.nodeid):
        SHARED.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    gc.freeze()  # or each collection would look through all these objects
    gc.enable()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> BySide:
    return BySide(config, log)
