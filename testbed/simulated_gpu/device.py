"""Let PyTorch's meta device stand for an H100.

An operation on a meta tensor is the GPU's: it is priced as in a rehearsal, and queued. Any other is
the host's, and runs. As with CUDA, a thread goes on until it reads, copies or synchronizes.
"""

import pickle
import time
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache, wraps
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.modules.module import register_module_module_registration_hook

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.rehearsal.meter import COMPARING_OPS, CPU, META, VALUE_READING_OPS, Meter
from aiprod_components.kernels.fused import kernel_count_hook
from testbed.simulated_gpu.timeline import Timeline

CARD = find_gpu("H100")
# Less work waits for more. Real cards slice their time, so it would not wait for another process.
MIN_SECONDS = 0.002
STAGING_BYTES = 2**24  # of the buffer through which a driver copies to the device
PLAIN = (type(None), bool, int, float, str, torch.dtype, torch.device)

FootageOf = Callable[[int, int], np.ndarray]  # height and width -> frames


class SimulatedDevice(Meter):
    """Enter it in the thread that computes. Work is booked for `stage`; frames come from `footage_of`."""

    def __init__(self, timeline: Timeline, footage_of: FootageOf) -> None:
        super().__init__()
        self.stage = ""
        self.busy_until = 0.0
        self._timeline = timeline
        self._footage_of = footage_of
        self._frames_shown = 0
        self._seconds = 0.0
        self._booked_seconds = 0.0
        self._passes: dict[Hashable, tuple[float, bytes]] = {}
        self._staging = np.ones((2, STAGING_BYTES), np.uint8)

    def count_seconds(self) -> float:
        """Return the computed time of all work so far."""
        self._seconds += sum(each.seconds(CARD) * count for each, count in self.operations.items())
        self.operations.clear()
        return self._seconds

    def synchronize(self) -> None:
        """Wait for the work that has been sent."""
        self._book()
        if (seconds := self.busy_until - time.monotonic()) > 0:
            time.sleep(seconds)

    def _book(self) -> None:
        if (seconds := self.count_seconds() - self._booked_seconds) >= MIN_SECONDS:
            self.busy_until = self._timeline.book(seconds, stage=self.stage)
            self._booked_seconds += seconds

    @contextmanager
    def simulating_networks(self) -> Iterator[None]:
        """Let the modules that are built in this block be rehearsed once for each size of their inputs.

        Walking their layers on the meta device each time would cost the host more than all its own work.
        """

        def simulate(owner: nn.Module, *_: Any) -> None:
            if "forward" not in vars(owner):
                owner.forward = self._simulate(owner)

        with register_module_module_registration_hook(simulate):
            yield
        self.begin()

    def _simulate(self, network: nn.Module) -> Callable[..., Any]:
        forward = network.forward
        describe = cache(lambda: f"{network} {[(each.shape, each.dtype) for each in network.parameters()]}")

        @wraps(forward)
        def simulated(*args: Any, **kwargs: Any) -> Any:
            kernel_count_hook.set(self._count_as_one)  # a replica runs each call in a context of its own
            given = list(_leaves((args, kwargs)))
            if not all(_is_on_gpu(each) or isinstance(each, PLAIN) for each in given):
                return forward(*args, **kwargs)
            key = describe(), *((each.shape, each.stride(), each.dtype) if _is_on_gpu(each) else each for each in given)
            # Wan's VAE keeps the last frames of each layer in a list that it is given.
            lists = [each for each in (*args, *kwargs.values()) if isinstance(each, list)]
            if key in self._passes:
                made = self._repeat(key, lists)
            else:
                before = self.count_seconds()
                made = forward(*args, **kwargs)
                self._passes[key] = self.count_seconds() - before, pickle.dumps((made, lists))
            self._book()
            return made

        return simulated

    def _repeat(self, key: Hashable, lists: Sequence[list[Any]]) -> Any:
        seconds, results = self._passes[key]
        self._seconds += seconds
        self._book()
        made, contents = pickle.loads(results)
        for given, content in zip(lists, contents, strict=True):
            given[:] = content
        return made

    def __torch_dispatch__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        given = list(_leaves((args, kwargs)))
        devices = [each.device if isinstance(each, Tensor) else each for each in given if isinstance(each, Tensor | torch.device)]
        if META not in devices:
            return func(*args, **(kwargs or {}))
        name = func.__name__.partition(".")[0]
        dtype = next((each for each in given if isinstance(each, torch.dtype)), None)
        if name in ("to", "_to_copy") and devices == [META, CPU]:
            return self._copy_to_host(torch.empty_like(args[0], dtype=dtype, device=CPU))
        if name == "copy_" and devices == [CPU, META]:
            return self._copy_to_host(args[0])
        if name == "_to_copy" and devices == [CPU, META]:
            self._copy_to_gpu(args[0], dtype or args[0].dtype)
        elif name == "copy_" and devices == [META, CPU]:
            self._copy_to_gpu(args[1], args[0].dtype)
        elif name in VALUE_READING_OPS or name in COMPARING_OPS:
            self.synchronize()
        return super().__torch_dispatch__(func, types, args, kwargs)

    def _copy_to_host(self, target: Tensor) -> Tensor:
        """Fill frames with footage, stereo sound with noise, and anything else with zeros."""
        self.synchronize()
        if target.dtype == torch.uint8 and target.ndim == 5 and target.shape[-1] == 3:
            footage = self._footage_of(target.shape[2], target.shape[3])
            for frame in target.numpy()[0]:
                frame[:] = footage[self._frames_shown % len(footage)]
                self._frames_shown += 1
            return target
        is_audio = target.dtype == torch.float32 and target.shape[:-1] == (1, 2)
        return target.uniform_(-0.1, 0.1) if is_audio else target.zero_()

    def _copy_to_gpu(self, source: Tensor, dtype: torch.dtype) -> None:
        """Convert on the host, as PyTorch's blocking copy does, and move as many bytes."""
        size = source.to(dtype).nbytes
        self.synchronize()
        for left in range(size, 0, -STAGING_BYTES):
            self._staging[1, :left] = self._staging[0, :left]


def _is_on_gpu(value: Any) -> bool:
    return isinstance(value, Tensor) and value.is_meta


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, list | tuple | dict):
        for each in value.items() if isinstance(value, dict) else value:
            yield from _leaves(each)
    else:
        yield value
