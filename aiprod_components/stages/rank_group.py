"""Share a network's work among several processes (ranks), each with a device of its own.

Rank 0 is the stage's process. It starts the others and sends them every call, which all ranks execute together. Between calls ranks wait
without limit, within a call at most `timeout`. A rank that runs out of device memory or refuses the call tells the others before their next
exchange (`agree`), and only that call fails. Any other error on one rank alone ends the whole group, so that no rank waits for ever.
"""

import gc
import io
import logging
import pickle
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Protocol, TypeVar, runtime_checkable

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.errors import AiprodError, RankRefusalError, UnavailableError
from aiprod_components.full_memory import has_allocator_refused
from aiprod_components.models.lora_placement import drop_loras

log = logging.getLogger(__name__)

T = TypeVar("T")

LEAVE_TIMEOUT = 10.0  # seconds
LOCAL = "127.0.0.1"  # all ranks are on one node: they exchange too much in every block for a network between nodes
WELL, REFUSES, FULL = range(3)  # votes, of which the highest counts

_is_eager = ContextVar("is_eager", default=False)


@contextmanager
def without_compiling() -> Iterator[None]:
    """Run compiled networks eagerly, here and on the ranks that this thread calls."""
    before = _is_eager.set(True)
    try:
        with torch.compiler.set_stance("force_eager"):
            yield
    finally:
        _is_eager.reset(before)


@runtime_checkable
class Shared(Protocol):
    """The object that every rank has, usually a network. It calls `agree` before each of its exchanges."""

    def share(self, group: dist.ProcessGroup) -> None:
        """Do only this rank's share from now on. Raises AiprodError when this many ranks cannot share the work."""
        ...


Factory = Callable[[torch.device], Shared]
"""Makes the shared object on a rank's device. It is pickled and sent to each rank."""


@dataclass(frozen=True)
class RankSetup:
    """What a rank needs to join its group: its number, the number of ranks, rank 0's port on this node, and the timeout in seconds."""

    rank: int
    count: int
    port: int
    timeout: float


@runtime_checkable
class RankHandle(Protocol):
    """Controls another rank's process, which holds a `RankWorker`."""

    def send(self, method: str, *arguments: Any) -> None:
        """Call a method of its `RankWorker` without waiting."""
        ...

    def wait(self, timeout: float | None) -> None:
        """Wait until it has started and finished all its calls. Raises UnavailableError when it fails or takes too long."""
        ...

    def wait_for_end(self) -> None:
        """Wait until its process has ended."""
        ...

    def end(self) -> None:
        """End its process at once."""
        ...


Launch = Callable[[Factory, RankSetup], RankHandle]
"""Starts a rank's process without waiting for it."""


@dataclass(frozen=True)
class Ranks:
    """The number of ranks, how to start them, and how many seconds they wait for each other within a call."""

    count: int
    launch: Launch
    timeout: float = 300.0


@dataclass(frozen=True)
class Order:
    """A call for all ranks. `arguments` are pickled without tensors, which rank 0 broadcasts separately because that is faster."""

    method: str
    arguments: bytes
    tensors: tuple[tuple[torch.Size, torch.dtype], ...]
    is_eager: bool = False


class RankWorker:
    """Executes rank 0's calls on another rank. Its process must end when it raises an error."""

    def __init__(self, factory: Factory, setup: RankSetup, *, device: torch.device) -> None:
        self._setup, self._device = setup, device
        self._made: Any = factory(device)

    def join(self) -> None:
        with suppress(AiprodError):  # rank 0 raises the same one
            self._made.share(_meet(self._setup, self._device))

    @torch.inference_mode()
    def execute(self, order: Order) -> None:
        def work() -> None:
            tensors = [torch.empty(shape, dtype=dtype, device=self._device) for shape, dtype in order.tensors]
            _broadcast(tensors)
            arguments, options = _Unpickler(io.BytesIO(order.arguments), tensors).load()
            with without_compiling() if order.is_eager else nullcontext():
                getattr(self._made, order.method)(*arguments, **options)

        try:
            _together(work)
            return
        except RankMemoryError:
            drop_loras()  # as rank 0 does before it tries again
        except RankRefusalError:
            pass  # rank 0 raises one too
        except AiprodError as error:  # rank 0 may know only that this rank refused; the message may quote the request
            log.warning("rank %d refused %s with %s (field: %s)", self._setup.rank, order.method, type(error).__name__, error.field)
        gc.collect()  # an error and its frames may refer to each other, and these hold what the call had on the device

    def leave(self) -> None:
        dist.destroy_process_group()


class RankGroup:
    """Rank 0's view of all ranks: calls every rank's object and returns its own result."""

    def __init__(self, factory: Factory, ranks: Ranks, *, device: torch.device) -> None:
        """Start all ranks at the same time. Raises AiprodError when one fails, or when this many cannot share the work."""
        self._timeout, self._device = ranks.timeout, device
        self._failure: str | None = None
        self._closed = False
        self._asking = threading.Lock()
        self._group: dist.ProcessGroup | None = None
        listening = socket.create_server((LOCAL, 0))  # unreachable from other machines
        setups = [RankSetup(rank, ranks.count, listening.getsockname()[1], ranks.timeout) for rank in range(ranks.count)]
        self._others: list[RankHandle] = []
        try:
            self._others += [ranks.launch(factory, setup) for setup in setups[1:]]
            self.local: Any = factory(device)
            self._wait(timeout=None)  # loading weights can take long
            self._send("join")
            self._group = _meet(setups[0], device, listening)
            self.local.share(self._group)
            self._wait(timeout=self._timeout)
        except BaseException:
            self.close()
            raise
        for rank, rank_handle in enumerate(self._others, start=1):
            threading.Thread(target=self._watch, args=(rank, rank_handle), name=f"rank {rank}", daemon=True).start()

    @property
    def failure(self) -> str | None:
        """Why the group has ended (None: it works)."""
        return self._failure

    def call(self, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method on all ranks and return rank 0's result.

        Raises torch.OutOfMemoryError when any rank runs out of device memory, and UnavailableError when one is lost, which ends the group.
        """
        with self._asking:
            if self._failure is not None or self._closed:
                raise UnavailableError(f"{self._failure or 'the ranks have ended'}; the stage is being restarted, try again")
            order, tensors = self._pack(method, arguments, options)
            try:
                return self._call_all(order, tensors, partial(getattr(self.local, method), *arguments, **options))
            except (AiprodError, RankMemoryError):
                raise  # all ranks have left the call at the same exchange, or the group has ended already
            except BaseException:
                self._fail(f"rank 0 left the others in {method}")
                raise

    def close(self) -> None:
        """End the other ranks. Idle ones leave the group first."""
        if self._closed:
            return
        self._closed = True
        if self._group is not None and self._asking.acquire(blocking=False):
            with suppress(UnavailableError, RuntimeError):
                self._leave()
            self._asking.release()
        for rank_handle in self._others:
            rank_handle.end()

    def _pack(self, method: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> tuple[Order, list[Tensor]]:
        packed = io.BytesIO()
        pickler = _Pickler(packed)
        pickler.dump((arguments, options))
        # Copies: a single number that was expanded counts as contiguous, and still has no view as bytes.
        tensors = [tensor.to(self._device, memory_format=torch.contiguous_format, copy=True) for tensor in pickler.tensors]
        outlines = tuple((tensor.shape, tensor.dtype) for tensor in tensors)
        return Order(method, packed.getvalue(), outlines, _is_eager.get()), tensors

    def _call_all(self, order: Order, tensors: list[Tensor], own: Callable[[], T]) -> T:
        def work() -> T:
            _broadcast(tensors)
            return own()

        self._reach(order, partial(self._send, "execute", order))
        wait = partial(self._wait, timeout=self._timeout)
        try:
            answer = _together(work)
        except (AiprodError, RankMemoryError):
            self._reach(order, wait)
            raise
        except RuntimeError as error:  # PyTorch's, for a broken exchange
            raise self._lose(order, error) from error
        self._reach(order, wait)
        return answer

    def _reach(self, order: Order, others: Callable[[], None]) -> None:
        """Send to the other ranks or wait for them, and end the group when one is lost."""
        try:
            others()
        except (RuntimeError, UnavailableError) as error:
            raise self._lose(order, error) from error

    def _lose(self, order: Order, error: Exception) -> UnavailableError:
        self._fail(f"a rank was lost in {order.method}: {error}")
        return UnavailableError(f"{self._failure}; the stage is being restarted, try again")

    def _leave(self) -> None:
        if self._failure is None:
            self._send("leave")
        dist.destroy_process_group()
        if self._failure is None:
            self._wait(timeout=LEAVE_TIMEOUT)

    def _send(self, method: str, *arguments: Any) -> None:
        for rank_handle in self._others:
            rank_handle.send(method, *arguments)

    def _wait(self, *, timeout: float | None) -> None:
        for rank_handle in self._others:
            rank_handle.wait(timeout)

    def _watch(self, rank: int, rank_handle: RankHandle) -> None:
        rank_handle.wait_for_end()
        if not self._closed:
            self._fail(f"rank {rank} has ended")

    def _fail(self, why: str) -> None:
        self._failure = self._failure or why
        for rank_handle in self._others:
            rank_handle.end()
        if self._group is not None and self._device.type == "cuda":
            self._group.abort()  # with NCCL this rank would wait for the lost one for ever; with sockets it notices the loss


class RankHolder:
    """The base of stages whose network is on every rank, or without ranks in this process alone. It makes them a `SharedStage`."""

    _ranks: RankGroup | None
    _local: Any

    def _hold(self, factory: Callable[[torch.device], Any], ranks: Ranks | None, *, device: torch.device) -> Any:
        """Make the shared object on each rank, and return this process's."""
        self._ranks = None if ranks is None else RankGroup(factory, ranks, device=device)
        self._local = factory(device) if self._ranks is None else self._ranks.local
        return self._local

    def _call_ranks(self, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method of the shared object wherever it is. Raises as `RankGroup.call` does."""
        call = getattr(self._local, method) if self._ranks is None else partial(self._ranks.call, method)
        return call(*arguments, **options)

    @property
    def failure(self) -> str | None:
        """Why the stage has stopped working: the loss of a rank (None: it works)."""
        return None if self._ranks is None else self._ranks.failure

    def close(self) -> None:
        if self._ranks is not None:
            self._ranks.close()


class RankMemoryError(torch.OutOfMemoryError):
    """A rank has run out of device memory, and all ranks know it."""


def agree(group: dist.ProcessGroup | None = None) -> None:
    """Wait until every rank has all that it needs for the next exchange. Raises RankMemoryError or RankRefusalError when one has not.

    Between this and the exchange no rank may take device memory. The vote goes from host to host, so it does not wait for the device.
    """
    if (worst := _vote(group, WELL)) == FULL:
        raise RankMemoryError("another rank ran out of device memory")
    if worst == REFUSES:
        raise RankRefusalError("another rank refused the call, as when a LoRA is replaced while the ranks read it; try again")


def _vote(group: dist.ProcessGroup | None, own: int) -> int:
    """Return the highest vote of all ranks."""
    votes = torch.tensor([own], device="cpu")
    dist.all_reduce(votes, dist.ReduceOp.MAX, group=group)
    return int(votes)


def _together(work: Callable[[], T]) -> T:
    """Do this rank's part of a call. Its failure answers the others' next `agree`; the last one is at the call's end."""
    try:
        answer = work()
    except (RankMemoryError, RankRefusalError):
        raise
    except (RuntimeError, AiprodError) as error:
        # Only the allocator's error is sure to come from outside an exchange. Loading a LoRA reports it as the cause of its own.
        is_full = has_allocator_refused(error)
        if not is_full and not isinstance(error, AiprodError):
            raise
        if _vote(None, FULL if is_full else REFUSES) == FULL:
            raise RankMemoryError(str(error.__cause__ or error)) from error
        raise
    agree()
    return answer


class _Pickler(pickle.Pickler):
    """Pickles everything but tensors, which it collects in `tensors`."""

    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file, protocol=pickle.HIGHEST_PROTOCOL)
        self.tensors: list[Tensor] = []
        self._numbers: dict[int, int] = {}

    def persistent_id(self, obj: Any) -> int | None:
        if not isinstance(obj, Tensor):
            return None
        if id(obj) not in self._numbers:
            self._numbers[id(obj)] = len(self.tensors)
            self.tensors.append(obj)
        return self._numbers[id(obj)]


class _Unpickler(pickle.Unpickler):
    def __init__(self, file: io.BytesIO, tensors: Sequence[Tensor]) -> None:
        super().__init__(file)
        self._tensors = tensors

    def persistent_load(self, pid: int) -> Tensor:
        return self._tensors[pid]


def _broadcast(tensors: Sequence[Tensor]) -> None:
    """Send tensors from rank 0 to all others, as bytes because not every backend supports every dtype."""
    agree()
    for tensor in tensors:
        dist.broadcast(tensor.view(-1).view(torch.uint8), src=0)


def _meet(setup: RankSetup, device: torch.device, listening: socket.socket | None = None) -> dist.ProcessGroup:
    """Join the process group, where rank 0 listens. It is the process's default group, so a process can share only one network."""
    limit = timedelta(seconds=setup.timeout)
    store = dist.TCPStore(  # pyright: ignore[reportPrivateImportUsage]  # public by PyTorch's documentation
        LOCAL,
        setup.port,
        is_master=listening is not None,
        wait_for_workers=False,
        timeout=limit,
        master_listen_fd=None if listening is None else listening.detach(),
    )
    backend = "cpu:gloo,cuda:nccl" if device.type == "cuda" else "gloo"  # votes are tensors of the CPU
    dist.init_process_group(backend, store=store, rank=setup.rank, world_size=setup.count, timeout=limit)
    group = dist.group.WORLD
    assert group is not None, "init_process_group sets it"
    return group
