"""The pack as ComfyUI loads it, and its node for videos as ComfyUI runs it."""

import asyncio
import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.graph import ROOT

PACK = ROOT / "comfyui"


def load(monkeypatch: pytest.MonkeyPatch) -> Any:
    """ComfyUI names the module by the pack's path."""
    monkeypatch.syspath_prepend(str(Path(__file__).with_name("installed")))
    for name in [name for name in sys.modules if name.startswith((str(PACK), "comfy"))]:
        monkeypatch.delitem(sys.modules, name)
    spec = spec_from_file_location(str(PACK), PACK / "__init__.py", submodule_search_locations=[str(PACK)])
    assert spec is not None and spec.loader is not None
    module = module_from_spec(spec)
    monkeypatch.setitem(sys.modules, spec.name, module)
    spec.loader.exec_module(module)
    nodes, server = (sys.modules[f"{spec.name}.{name}"] for name in ("nodes", "server"))
    monkeypatch.setattr(server, "POLL_SECONDS", 0.02)
    video, lora, shot = asyncio.run(asyncio.run(module.comfy_entrypoint()).get_node_list())
    shown, cancel = sys.modules["comfy_api.latest"].ComfyAPI.shown, sys.modules["comfy.model_management"]
    return SimpleNamespace(video=video, lora=lora, shot=shot, shown=shown, cancel=cancel, module=nodes, server=server)


def run(comfy: Any, prompt: str = "a red ball", **inputs: Any) -> bytes:
    """The file of the video that the node puts out."""
    known: dict[str, Any] = {"model": "default", "width": 0, "height": 0, "frames": 0, "seed": 1}
    (video,) = asyncio.run(comfy.video.execute(prompt, **{**known, **inputs})).args
    return video.get_stream_source().read()
