"""Save a request's sampler state as a checkpoint, and restore it, so that another process can resume from that step."""

from dataclasses import replace
from typing import Any

import torch

from aiprod_components.diffusion.samplers import Memory
from aiprod_components.tensors import TensorTree

# The two streams of a sampler's state, each with the key under which a checkpoint stores it.
STREAM_KEYS = {"video_stream": "pictures", "audio_stream": "sound"}
# A sampler step changes these fields of a stream:
#   x         the noisy latents
#   momentum  the running average of adaptive projected guidance (APG)
#   velocity  the previous step's prediction, for previews; not every architecture has it
# A step also changes `memory`, the history of a multistep sampler. That field is a `Memory`, which is saved as a list.
CHANGED_FIELDS = ("x", "momentum", "velocity")


def make_checkpoint(state: Any, **more: Any) -> TensorTree:
    """Return a checkpoint with the number of finished steps, and the fields of both streams that steps change.

    `more` has any other values that an architecture needs to resume, such as the state of its noise generator.
    """
    streams = {key: _changed(getattr(state, name)) for name, key in STREAM_KEYS.items()}
    return TensorTree.of({"done": state.done, **streams, **more})


def resume(state: Any, checkpoint: TensorTree, *, device: torch.device) -> tuple[Any, dict[str, Any]]:
    """Apply a checkpoint to a newly started state. Return the resulting state, and the `more` that `make_checkpoint` got."""
    more: dict[str, Any] = checkpoint.open(device)
    streams = {name: _restored(getattr(state, name), more.pop(key)) for name, key in STREAM_KEYS.items()}
    return replace(state, done=more.pop("done"), **streams), more


def _changed(stream: Any) -> dict[str, Any] | None:
    """Return the fields of a stream that sampler steps change, or None if the request has no such stream."""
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
