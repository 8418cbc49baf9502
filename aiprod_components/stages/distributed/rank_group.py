"""Run one network on several GPUs, with one process (rank) for each.

Rank 0 is the stage's process. It starts the other ranks and sends them every call, which all ranks execute together. Between
calls the ranks wait without a time limit; within a call they wait for each other for at most `Ranks.timeout`. If a rank runs
out of device memory or refuses the call, only that call fails (`rank_votes.py`). Any other error on a single rank ends the
whole group, so that no rank waits forever.

Subgroups of the ranks can take the sampler steps of different videos at once (`subgroup_steps.py`). Stages that share a
process also share one group, and take turns using it (`SharedRankGroup`).
"""

import gc
import logging
import os
import socket
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Protocol, runtime_checkable

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.errors import AiprodError, RankRefusalError, UnavailableError
from aiprod_components.kernels.graphs import pause_graphs
from aiprod_components.lora.placement import drop_loras
from aiprod_components.stages.activity import Activity, ActivityBoard
from aiprod_components.stages.distributed.rank_orders import RankCall, broadcast, pack_rank_call, receive_arguments
from aiprod_components.stages.distributed.rank_votes import RankMemoryError, run_on_all_ranks
from aiprod_components.stages.distributed.subgroup_steps import Message, SteppedState, SubgroupMember, dump_message, load_message
from aiprod_components.stages.distributed.subgroups import Subgroup, make_subgroups
from aiprod_components.stages.offloaded_state import OffloadedState
from aiprod_components.stages.shared_networks import NoOffloading, SharedNetworks

log = logging.getLogger(__name__)


LEAVE_TIMEOUT = 10.0  # seconds that ranks get to exit
NO_PEER_ACCESS = "peer access is not supported"  # the text of CUDA's error 217
LOCALHOST = "127.0.0.1"  # all ranks are on one node, because the blocks exchange too much data for a network between nodes

_is_eager = ContextVar("is_eager", default=False)  # true inside `without_compiling`


@contextmanager
def without_compiling() -> Iterator[None]:
    """Run compiled networks eagerly during the block: in this process, and on the ranks that this thread calls."""
    token = _is_eager.set(True)
    try:
        with torch.compiler.set_stance("force_eager"):
            yield
    finally:
        _is_eager.reset(token)


@runtime_checkable
class Shardable(Protocol):
    """The object of which every rank holds a copy, usually a network.

    It must call `rank_votes.vote_ready` before each collective operation, to learn whether another rank has failed.
    """

    def share(self, group: dist.ProcessGroup) -> None:
        """Split the work among the ranks of `group`: from now on, this copy computes only its own rank's part.

        Raises AiprodError if the work cannot be split among this many ranks.
        """
        ...


Factory = Callable[[torch.device], Shardable]
"""Builds a rank's copy of the `Shardable` on that rank's device. The factory is pickled and sent to each rank."""


@dataclass(frozen=True)
class RankSetup:
    """What a process needs to join its group."""

    rank: int  # this process's number
    count: int  # the number of ranks in the group
    port: int  # of rank 0's TCPStore, on this node
    timeout: float  # seconds that the ranks wait for each other within a call


@runtime_checkable
class RankHandle(Protocol):
    """Controls another rank's process, which holds a `RankWorker`."""

    def send(self, method: str, *arguments: Any) -> None:
        """Call a method of its `RankWorker` without waiting."""
        ...

    def wait(self, timeout: float | None) -> Any:
        """Wait for its start and all its calls, and return the last answer. Raises UnavailableError when it fails or takes too long."""
        ...

    def wait_for_end(self) -> None:
        """Wait until its process has ended."""
        ...

    def end(self) -> None:
        """End its process at once."""
        ...


Launch = Callable[[Factory, RankSetup], RankHandle]
"""Starts a rank's process without waiting for it."""


@dataclass(eq=False)
class SharedRankGroup:
    """Lets several stages have the same ranks. The first one to load starts them."""

    group: "RankGroup | None" = None


@dataclass(frozen=True)
class Ranks:
    """The number of ranks, how to start them, and how many seconds they wait for each other within a call.

    `share` stores a large message once for several ranks, and returns what `RankHandle.send` takes in its place.
    """

    count: int
    launch: Launch
    timeout: float = 300.0
    share: Callable[[Message], Any] = lambda message: message
    joint: SharedRankGroup | None = None


@dataclass(frozen=True)
class ShardedHandle:
    """One of a group's `Shardable` objects: the number by which every rank knows it, and rank 0's copy of it."""

    number: int
    local: Any


class RankWorker:
    """Executes rank 0's calls on another rank. Its process must end when it raises an error."""

    def __init__(self, factory: Factory, setup: RankSetup, *, device: torch.device) -> None:
        self._setup = setup
        self._device = device
        self._networks = SharedNetworks()
        self._made: dict[int, Any] = {}
        self._make(0, factory)

    def _make(self, number: int, factory: Factory) -> None:
        with self._networks.loading(NoOffloading()):
            self._made[number] = factory(self._device)

    def _share(self, number: int) -> None:
        with suppress(AiprodError):  # rank 0 raises the same one
            self._made[number].share(self._whole.group)

    def join(self) -> None:
        self._whole = _meet(self._setup, self._device)
        self._board = ActivityBoard(LOCALHOST, self._setup.port)
        self._member = SubgroupMember(self._made[0], self._whole)
        self._share(0)

    def add(self, number: int, factory: Factory) -> AiprodError | None:
        """Make the shared object of a further stage, and return why that failed. Equal networks are loaded once, as on rank 0."""
        try:
            self._make(number, factory)
        except AiprodError as error:
            return error
        self._share(number)
        return None

    @torch.inference_mode()
    def execute(self, order: RankCall) -> None:
        def work() -> None:
            arguments, options = receive_arguments(order, self._device)
            with without_compiling() if order.is_eager else nullcontext():
                getattr(self._made[order.number], order.method)(*arguments, **options)

        try:
            run_on_all_ranks(self._whole, work)
            return
        except RankMemoryError:
            drop_loras()  # as rank 0 does before it tries again
            pause_graphs()
        except RankRefusalError:
            pass  # rank 0 raises one too
        except AiprodError as error:  # rank 0 may know only that this rank refused; the message may quote the request
            log.warning("rank %d refused %s with %s (field: %s)", self._setup.rank, order.method, type(error).__name__, error.field)
        gc.collect()  # an error and its frames may refer to each other, and these hold what the call had on the device

    def take_part(self, method: str, arguments: Message) -> Message:
        """Call a method of its `SubgroupMember`, and return the pickled answer, or the error with which the subgroup has left it."""
        try:
            with self._board.reporting(self._setup.rank, self._device):
                return dump_message(getattr(self._member, method)(*load_message(arguments)))
        except RankMemoryError as error:
            failure = dump_message(error)
            drop_loras()
            pause_graphs()
        except AiprodError as error:
            failure = dump_message(error)
        gc.collect()
        return failure

    def leave(self) -> None:
        dist.destroy_process_group()


class RankGroup:
    """Rank 0's view of all ranks: calls every rank's object and returns its own result."""

    def __init__(self, factory: Factory, ranks: Ranks, *, device: torch.device) -> None:
        """Start all ranks at the same time. Raises AiprodError when one fails, or when this many cannot share the work."""
        self._timeout = ranks.timeout
        self._device = device
        self._share = ranks.share
        self._failure: str | None = None
        self._closed = False
        self._objects = 1
        self.count = ranks.count
        self._asking = [threading.Lock() for _ in range(ranks.count)]  # each is held while its rank has a call
        self._whole: Subgroup | None = None
        listening = socket.create_server((LOCALHOST, 0))  # unreachable from other machines
        setups = [RankSetup(rank, ranks.count, listening.getsockname()[1], ranks.timeout) for rank in range(ranks.count)]
        self._others: list[RankHandle] = []
        try:
            self._others += [ranks.launch(factory, setup) for setup in setups[1:]]
            self.local: Any = factory(device)
            self._wait(timeout=None)  # loading weights can take long
            self._send("join")
            self._whole = _meet(setups[0], device, listening)
            self._board = ActivityBoard(LOCALHOST, setups[0].port)
            self._member = SubgroupMember(self.local, self._whole)
            self.local.share(self._whole.group)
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

    @property
    def is_closed(self) -> bool:
        return self._closed

    def add(self, factory: Factory) -> ShardedHandle:
        """Make a further shared object on all ranks at the same time. Raises AiprodError as making the group does."""
        assert self._whole is not None, "the ranks have met"
        with self._holding(range(self.count)):
            self._reach("add", partial(self._send, "add", self._objects, factory))
            try:
                local = factory(self._device)
            except Exception:
                with suppress(UnavailableError):  # this rank's own error says more
                    self._reach("add", partial(self._wait, timeout=None))
                raise
            for error in filter(None, self._reach("add", partial(self._wait, timeout=None))):
                raise error
            local.share(self._whole.group)
            self._objects += 1
            return ShardedHandle(self._objects - 1, local)

    def call(self, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method of the first shared object. Raises as `call_on` does."""
        return self.call_on(ShardedHandle(0, self.local), method, *arguments, **options)

    def call_on(self, handle: ShardedHandle, method: str, /, *arguments: Any, **options: Any) -> Any:
        """Call a method on all ranks and return rank 0's result.

        Raises torch.OutOfMemoryError when any rank runs out of device memory, and UnavailableError when one is lost, which ends the group.
        """
        with self._holding(range(self.count)):
            order, tensors = pack_rank_call(
                method, (arguments, options), number=handle.number, is_eager=_is_eager.get(), device=self._device
            )
            own = partial(self._work, tensors, partial(getattr(handle.local, method), *arguments, **options))
            answer = self._call(method, own, send=partial(self._send, "execute", order), others=self._others)
            self._confirm(method, uses_device=True)
            return answer

    def step_on(self, ranks: range, state: OffloadedState | None, *, needs_values: bool = True) -> SteppedState:
        """Take a sampler step on a subgroup, from a state or else from the one that it holds. Raises as `call` does.

        Other threads may do the same on other subgroups meanwhile.
        """
        arguments = (len(ranks), state, needs_values)
        if ranks == range(1):  # rank 0 alone needs no message
            return self._call_subgroup(ranks, "step", arguments, to_first=None, to_others=None)
        message = dump_message(arguments)
        sent = message if state is None else self._share(message)
        return self._call_subgroup(ranks, "step", arguments, to_first=sent, to_others=sent)

    def activity_of(self, rank: int) -> Activity:
        """Return the last signs of a rank above 0 in a subgroup's step. Call it from any thread."""
        return self._board.read(rank)

    def release(self, ranks: range, *, is_wanted: bool) -> OffloadedState | None:
        """Let a subgroup drop the state that it holds, and return all of that if it `is_wanted`."""
        return self._call_subgroup(ranks, "release", (is_wanted,), to_first=dump_message((is_wanted,)), to_others=dump_message((False,)))

    def close(self) -> None:
        """End the other ranks. Idle ones leave the group first."""
        if self._closed:
            return
        self._closed = True
        held = [lock for lock in self._asking if lock.acquire(blocking=False)]
        if self._whole is not None and len(held) == self.count:
            with suppress(UnavailableError, RuntimeError):
                self._leave()
        for lock in held:
            lock.release()
        for rank_handle in self._others:
            rank_handle.end()

    @contextmanager
    def _holding(self, ranks: range) -> Iterator[None]:
        """Surround a call of some ranks, once they have none."""
        with ExitStack() as held:
            for rank in ranks:
                held.enter_context(self._asking[rank])
            if self._failure is not None or self._closed:
                raise lost_rank_error(self._failure or "the ranks have ended")
            yield

    def _confirm(self, method: str, *, uses_device: bool) -> None:
        """Wait for a call's last exchanges, and raise UnavailableError if a rank was lost before they ended.

        The last vote does not wait for the GPU, and NCCL ends an aborted exchange without its data and without an error.
        """
        if uses_device and self._device.type == "cuda":
            self._reach(method, torch.cuda.current_stream(self._device).synchronize)
        if self._failure is not None:
            raise lost_rank_error(self._failure)

    def _work[T](self, tensors: list[Tensor], own: Callable[[], T]) -> T:
        def work() -> T:
            broadcast(tensors)
            return own()

        assert self._whole is not None, "the ranks have met"
        return run_on_all_ranks(self._whole, work)

    def _call_subgroup(self, ranks: range, method: str, arguments: tuple[Any, ...], *, to_first: Any, to_others: Any) -> Any:
        """Call a method of each `SubgroupMember` of some ranks, and return the first one's answer.

        Rank 0 takes the `arguments`. Any other gets a message with its own.
        """
        others = [self._others[rank - 1] for rank in ranks[1:]]

        def send() -> None:
            for rank_handle in others:
                rank_handle.send("take_part", method, to_others)

        own = partial(getattr(self._member, method), *arguments)
        first = own if ranks[0] == 0 else partial(self._ask_rank, ranks[0], method, to_first)
        with self._holding(ranks):
            answer = self._call(method, first, send=send, others=others)
            self._confirm(method, uses_device=0 in ranks)
            return answer

    def _ask_rank(self, rank: int, method: str, message: Any) -> Any:
        """Wait without limit, since a step may take long: the replica's watchdog ends a hang."""
        rank_handle = self._others[rank - 1]
        self._reach(method, partial(rank_handle.send, "take_part", method, message))
        answer = load_message(self._reach(method, partial(rank_handle.wait, None)))
        if isinstance(answer, Exception):
            raise answer
        return answer

    def _call[T](self, method: str, first: Callable[[], T], *, send: Callable[[], None], others: Sequence[RankHandle]) -> T:
        """Send a call to the `others`, return the answer of the call's `first` rank, and wait for all."""

        def wait() -> None:
            for rank_handle in others:
                rank_handle.wait(self._timeout)

        try:
            self._reach(method, send)
            try:
                answer = first()
            except AiprodError, RankMemoryError:
                self._reach(method, wait)
                raise
            except RuntimeError as error:  # PyTorch's, for a broken exchange
                raise self._lose(method, error) from error
            self._reach(method, wait)
        except AiprodError, RankMemoryError:
            raise  # all ranks have left the call at the same exchange, or the group has ended already
        except BaseException:
            self._fail(f"rank 0 left the others in {method}")
            raise
        return answer

    def _reach[T](self, method: str, others: Callable[[], T]) -> T:
        """Send to other ranks or wait for them, and end the group when one is lost."""
        try:
            return others()
        except (RuntimeError, UnavailableError) as error:
            raise self._lose(method, error) from error

    def _lose(self, method: str, error: Exception) -> UnavailableError:
        way_out = " (these GPUs lack peer access; set NCCL_CUMEM_HOST_ENABLE=0 for the server)" if NO_PEER_ACCESS in str(error) else ""
        return lost_rank_error(self._fail(f"a rank was lost in {method}: {error}{way_out}"))

    def _leave(self) -> None:
        if self._failure is None:
            self._send("leave")
        dist.destroy_process_group()
        if self._failure is None:
            self._wait(timeout=LEAVE_TIMEOUT)

    def _send(self, method: str, *arguments: Any) -> None:
        for rank_handle in self._others:
            rank_handle.send(method, *arguments)

    def _wait(self, *, timeout: float | None) -> list[Any]:
        return [rank_handle.wait(timeout) for rank_handle in self._others]

    def _watch(self, rank: int, rank_handle: RankHandle) -> None:
        rank_handle.wait_for_end()
        if not self._closed:
            self._fail(f"rank {rank} has ended")

    def _fail(self, why: str) -> str:
        """End the group, and return the first reason for that."""
        self._failure = failure = self._failure or why
        for rank_handle in self._others:
            rank_handle.end()
        if self._whole is not None and self._device.type == "cuda":
            self._whole.abort()  # with NCCL this rank would wait for the lost one for ever; with sockets it notices the loss
        return failure


def lost_rank_error(failure: str) -> UnavailableError:
    return UnavailableError(f"{failure}; the stage is being restarted, try again")


class RankHolder:
    """The base of stages whose network is on every rank, or without ranks in this process alone. It makes them a `SharedStage`."""

    _ranks: RankGroup | None
    _handle: ShardedHandle

    def _build_on_ranks(self, factory: Callable[[torch.device], Any], ranks: Ranks | None, *, device: torch.device) -> Any:
        """Make the shared object on each rank, and return this process's."""
        if ranks is None:
            self._ranks = None
            self._handle = ShardedHandle(0, factory(device))
        elif ranks.joint is not None and ranks.joint.group is not None and not ranks.joint.group.is_closed:
            self._ranks = ranks.joint.group
            self._handle = self._ranks.add(factory)
        else:
            self._ranks = RankGroup(factory, ranks, device=device)
            self._handle = ShardedHandle(0, self._ranks.local)
            if ranks.joint is not None:
                ranks.joint.group = self._ranks
        return self._local

    @property
    def _local(self) -> Any:
        return self._handle.local

    def _call_ranks(self, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method of the shared object wherever it is. Raises as `RankGroup.call` does."""
        call = getattr(self._local, method) if self._ranks is None else partial(self._ranks.call_on, self._handle, method)
        return call(*arguments, **options)

    @property
    def failure(self) -> str | None:
        """Why the stage has stopped working: the loss of a rank (None: it works)."""
        return None if self._ranks is None else self._ranks.failure

    def close(self) -> None:
        """End the ranks, if this stage has started them."""
        if self._ranks is not None and self._handle.number == 0:
            self._ranks.close()


class SamplerOnRanks(RankHolder):
    """The base of sampling stages whose shared object is a `RankSampler`. Subgroups of their ranks can take a step."""

    @property
    def rank_group(self) -> RankGroup | None:
        return self._ranks


def keep_on_loopback() -> None:
    """Make the process groups of this process listen on loopback. Gloo and NCCL choose the network, and ask for no token."""
    interface = "lo0" if sys.platform == "darwin" else "lo"
    os.environ.update(GLOO_SOCKET_IFNAME=interface, NCCL_SOCKET_IFNAME=interface)


def _meet(setup: RankSetup, device: torch.device, listening: socket.socket | None = None) -> Subgroup:
    """Join the process group, where rank 0 listens. It is the process's default group, so a process is in one group only."""
    keep_on_loopback()
    limit = timedelta(seconds=setup.timeout)
    store = dist.TCPStore(  # pyright: ignore[reportPrivateImportUsage]  # public by PyTorch's documentation
        LOCALHOST,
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
    return make_subgroups(group, device, timeout=limit)
