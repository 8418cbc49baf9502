"""Make plugins importable as pip would: a folder on the path with their code and an entry point."""

import importlib
import os
import shutil
import sys
import textwrap
from contextlib import contextmanager
from pathlib import Path

import pytest

from aiprod_components.pipelines.with_plugins import derive_classes
from aiprod_components.plugins import entry_points

EXAMPLE = Path(__file__).parents[2] / "examples/plugin/aiprod_example"
PRELUDE = """
from dataclasses import replace
from pathlib import Path
from pydantic import BaseModel, Field
from aiprod.plugins import Pipeline, Plugin, Sampler, Stage

class Bare:
    def __init__(self, options, device):
        self.options = options
"""


class Site:
    """A folder of installed plugins."""

    def __init__(self, folder):
        self.folder = folder
        self._modules = set()

    def add(self, name, source):
        """Install or replace the plugin `name`, whose module has this source after PRELUDE, and a variable `plugin`."""
        (self.folder / f"plugin_{name}.py").write_text(PRELUDE + textwrap.dedent(source), encoding="utf-8")
        self._declare(name, f"plugin_{name}")

    def add_example(self):
        shutil.copytree(EXAMPLE, self.folder / EXAMPLE.name, ignore=shutil.ignore_patterns("__pycache__"))
        self._declare("example", EXAMPLE.name)

    def _declare(self, name, module):
        info = self.folder / f"{module}-1.0.dist-info"
        info.mkdir(exist_ok=True)
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {module}\nVersion: 1.0\n", encoding="utf-8")
        (info / "entry_points.txt").write_text(f"[aiprod.plugins]\n{name} = {module}:plugin\n", encoding="utf-8")
        self._modules.add(module)
        self.restart()

    def restart(self):
        """Forget the plugins, as a new process would."""
        for module in [name for name in sys.modules if name.partition(".")[0] in self._modules]:
            del sys.modules[module]
        shutil.rmtree(self.folder / "__pycache__", ignore_errors=True)
        os.utime(self.folder)
        importlib.invalidate_caches()
        entry_points._load.cache_clear()
        derive_classes.cache_clear()


@contextmanager
def plugin_site(folder):
    """Yield a `Site` that this process and its children search."""
    folder.mkdir(parents=True, exist_ok=True)
    site = Site(folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        patch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
        try:
            yield site
        finally:
            site.restart()


@pytest.fixture
def site(tmp_path):
    with plugin_site(tmp_path / "site") as made:
        yield made


@pytest.fixture(scope="module")
def example(tmp_path_factory):
    """The example plugin, installed. The value is the arg `plugins` that loads it, with a white logo of 8 pixels named `acme`."""
    from PIL import Image

    logos = tmp_path_factory.mktemp("logos")
    Image.new("RGB", (8, 8), "white").save(logos / "acme.png")
    with plugin_site(tmp_path_factory.mktemp("site")) as made:
        made.add_example()
        yield {"example": {"logos": str(logos)}}


# For planners: stages with and without a GPU, which run always or on request. Building any of them fails the test.
PLACED = """
class Options(BaseModel):
    weights: Path | None = None
    own: Path = Path(__file__)
    sizes: list[int] = []
class Fields(BaseModel):
    sharpen: bool = False
class Unbuilt:
    def __init__(self, options, device):
        raise AssertionError("a planner has built a plugin's class")
def redrawn(graph):
    sketch = graph.generate("other/ti2vid_one_stage", graph.prompt, size="64x64", num_frames=5, num_inference_steps=2)
    return graph.generate(f"{graph.model}/ic_lora", graph.prompt, reference_video=sketch, control="detail", size="64x64")
def plain(graph):
    return graph.generate(f"{graph.model}/ti2vid_one_stage", graph.prompt, size="32x32", num_frames=5, num_inference_steps=2)
plugin = Plugin(
    options=Options,
    fields=Fields,
    stages=[
        Stage("tuner", Unbuilt, takes="latents", gpu_gb=2, cost=3),
        Stage("sharpener", Unbuilt, takes="frames", gpu_gb=10, when=lambda fields: fields.sharpen),
        Stage("stamper", Unbuilt, takes="frames", cost=6),
    ],
    pipelines=[Pipeline("redrawn", redrawn), Pipeline("plain", plain)],
)
"""


@pytest.fixture
def acme(site):
    """The plugin PLACED, installed as `acme`."""
    site.add("acme", PLACED)
