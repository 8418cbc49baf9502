"""Run a video's sampler steps on a subgroup: a part of a replica's ranks, such as two of eight.

The subgroup keeps the video's sampler state, such as its latents, between steps. Every rank of the subgroup runs the
sampler's code, and the ranks share the work of the forward passes. So a step needs nothing from rank 0's GPU, which
may be computing for another video.

Sending a state to another process is slow: it travels through RAM, and the GPUs idle meanwhile. So after a step,
rank 0 gets only the shapes of the state's tensors, unless it asks for their values.
"""

import io
import logging
import pickle
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

import numpy as np
import torch
from numpy.typing import NDArray

from aiprod_components.errors import AiprodError
from aiprod_components.stages.distributed.rank_votes import run_on_all_ranks
from aiprod_components.stages.distributed.subgroups import Subgroup
from aiprod_components.stages.offloaded_state import OffloadedState

log = logging.getLogger(__name__)

Message = NDArray[np.uint8]  # pickled bytes; as an array, because Ray passes arrays between processes without a copy


class RankSampler(Protocol):
    """The sampler of a denoiser or refiner, of which every rank has a copy."""

    def step(self, states: Sequence[Any]) -> list[Any]:
        """Take one sampler step for each state, together with the other ranks of the current subgroup."""
        ...

    def without_step_inputs(self, state: Any) -> Any:
        """Return the state without the large tensors that only its next step reads, or the same object if it has none."""
        ...


@dataclass(frozen=True)
class SteppedState:
    """A state after a step, as it is sent to rank 0.

    `is_whole` is false if the state has only its tensors' shapes, or if `without_step_inputs` has removed tensors.
    No further step can start from such a state.
    """

    state: OffloadedState
    is_whole: bool


def dump_message(value: Any) -> Message:
    """Pickle a value that may hold an `OffloadedState`.

    Tensors are pickled as plain bytes. PyTorch's own pickling would copy each tensor several times while the GPUs wait.
    """
    packed = io.BytesIO()
    _HostPickler(packed, pickle.HIGHEST_PROTOCOL).dump(value)
    return np.frombuffer(packed.getbuffer(), np.uint8)


def load_message(message: Message) -> Any:
    return pickle.loads(message.data)


class _HostPickler(pickle.Pickler):
    def reducer_override(self, obj: Any) -> Any:
        # An expanded scalar counts as contiguous, but cannot be viewed as bytes.
        if type(obj) is not torch.Tensor or not (obj.is_cpu and obj.is_contiguous() and obj.numel() > 1):
            return NotImplemented
        return _from_bytes, (obj.view(-1).view(torch.uint8).numpy(), obj.dtype, obj.shape)


def _from_bytes(data: Any, dtype: torch.dtype, shape: torch.Size) -> torch.Tensor:
    return torch.from_numpy(data).view(dtype).view(shape)


class SubgroupMember:
    """Takes one rank's part in the steps of its subgroups. Only a subgroup's first rank returns the new state."""

    def __init__(self, made: RankSampler, whole: Subgroup) -> None:
        self._made = made
        self._whole = whole
        self._state: Any = None

    @torch.inference_mode()
    def step(self, size: int, given: OffloadedState | None, needs_values: bool) -> SteppedState | None:
        """Take a step on this rank's subgroup of `size` ranks, from the `given` state or else from the one held here.

        The answer has only the tensors' shapes, unless `needs_values`. If the step fails, the held state is unchanged.
        """
        subgroup = self._whole.of_size(size)
        step = partial(self._step, given, answers=subgroup.group.rank() == 0, needs_values=needs_values)
        self._state, answer = run_on_all_ranks(subgroup, step)
        return answer

    def _step(self, given: OffloadedState | None, *, answers: bool, needs_values: bool) -> tuple[Any, SteppedState | None]:
        try:
            (state,) = self._made.step([self._state if given is None else given.restore()])
        except RuntimeError, AiprodError:
            raise
        except Exception as error:  # a pipeline's, which comes from no exchange, and need not end the other videos
            log.exception("a step failed on rank %d", self._whole.group.rank())
            raise AiprodError(f"a sampler step failed with {type(error).__name__}; see the server's log") from error
        if not answers:
            return state, None
        light = self._made.without_step_inputs(state)
        return state, SteppedState(OffloadedState(light, has_values=needs_values), is_whole=needs_values and light is state)

    @torch.inference_mode()
    def release(self, is_wanted: bool) -> OffloadedState | None:
        """Drop the state that is held, and return all of it if it `is_wanted`."""
        state = self._state
        self._state = None
        return OffloadedState(state) if is_wanted else None
