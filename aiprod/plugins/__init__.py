"""Add your own stages, pipelines, request fields and sampling to AIPROD. The manual's page "Plugins" explains how.

    from aiprod.plugins import Plugin, Stage

    class Invert:
        def __init__(self, options, device): ...

        def run(self, frames, call):
            for piece in frames:
                yield 255 - piece

    plugin = Plugin(stages=[Stage("invert", Invert, takes="frames")])

The names in `__all__` are public, and so is `aiprod.plugins.testing`.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from aiprod_components.declarations import Pipeline, Plugin, Sampler, Stage
from aiprod_components.values import VideoShape

if TYPE_CHECKING:
    from aiprod_components.diffusion.samplers import Memory, Point, Query
    from aiprod_components.pipelines.composed import Clip, Graph
    from aiprod_components.stages.plugin_stage import StageCall

__all__ = ["Clip", "Graph", "Memory", "Pipeline", "Plugin", "Point", "Query", "Sampler", "Stage", "StageCall", "VideoShape"]

# These are imported on first use. Every process of a server imports a plugin's declaration, and only replicas should load torch.
_MODULES = {
    **dict.fromkeys(("Clip", "Graph"), "aiprod_components.pipelines.composed"),
    **dict.fromkeys(("Memory", "Point", "Query"), "aiprod_components.diffusion.samplers"),
    "StageCall": "aiprod_components.stages.plugin_stage",
}


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULES[name]), name)
