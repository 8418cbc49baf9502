"""Save a request's sampler state as a checkpoint, and restore it, so that another process can resume from that step."""

from dataclasses import replace
from typing import Any

import torch

from aiprod_components.diffusion.samplers import Memory
from aiprod_components.tensors import TensorTree

# The fields of a stream's state that sampler steps change, besides `memory`. A stream is the video (`state.pictures`)
# or the audio (`state.sound`).
CHANGED_FIELDS = ("x", "momentum", "velocity")


def make_checkpoint(state: Any, **more: Any) -> TensorTree:
    """Return a checkpoint: the number of finished steps, what they changed in the video and audio streams, and the values in `more`."""
    return TensorTree.of({"done": state.done, "pictures": _changed(state.pictures), "sound": _changed(state.sound), **more})


def resume(state: Any, checkpoint: TensorTree, *, device: torch.device) -> tuple[Any, dict[str, Any]]:
    """Apply a checkpoint to a newly started state. Return that state, and the checkpoint's extra values."""
    more: dict[str, Any] = checkpoint.open(device)
    streams = {name: _restored(getattr(state, name), more.pop(name)) for name in ("pictures", "sound")}
    return replace(state, done=more.pop("done"), **streams), more


def _changed(stream: Any) -> dict[str, Any] | None:
    if stream is None:
        return None
    memory: Memory | None = stream.memory
    changed = {name: getattr(stream, name) for name in CHANGED_FIELDS if hasattr(stream, name)}
    return {**changed, "memory": None if memory is None else [memory.prediction, memory.sigma]}


def _restored(stream: Any, changed: dict[str, Any] | None) -> Any:
    if changed is None:
        return None
    memory = changed.pop("memory")
    return replace(stream, **changed, memory=None if memory is None else Memory(*memory))
