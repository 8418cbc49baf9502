"""What sampler steps have changed in a request <-> a value that can be kept, so that another process goes on from there."""

from dataclasses import replace
from typing import Any

import torch

from aiprod_components.diffusion.samplers import Memory
from aiprod_components.tensors import TensorTree

CHANGED = ("x", "momentum", "velocity")  # of a stream, besides what its sampler remembers


def keep(state: Any, **more: Any) -> TensorTree:
    """Keep how many steps are done, what they have changed in the state's streams of pictures and sound, and more values."""
    return TensorTree.of({"done": state.done, "pictures": _changed(state.pictures), "sound": _changed(state.sound), **more})


def resume(state: Any, kept: TensorTree, *, device: torch.device) -> tuple[Any, dict[str, Any]]:
    """Return the state of a request that has just started as it was kept, and the other values."""
    more: dict[str, Any] = kept.open(device)
    streams = {name: _restored(getattr(state, name), more.pop(name)) for name in ("pictures", "sound")}
    return replace(state, done=more.pop("done"), **streams), more


def _changed(stream: Any) -> dict[str, Any] | None:
    if stream is None:
        return None
    memory: Memory | None = stream.memory
    changed = {name: getattr(stream, name) for name in CHANGED if hasattr(stream, name)}
    return {**changed, "memory": None if memory is None else [memory.prediction, memory.sigma]}


def _restored(stream: Any, changed: dict[str, Any] | None) -> Any:
    if changed is None:
        return None
    memory = changed.pop("memory")
    return replace(stream, **changed, memory=None if memory is None else Memory(*memory))
