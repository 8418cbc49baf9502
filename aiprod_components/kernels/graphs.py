"""Capture each transformer block as a CUDA graph, and replay it on later calls with the same shapes.

A block's first call with new shapes runs eagerly, and the captured graph is checked against that call's result.
Each block has its own graphs. So optimizations that skip blocks or whole passes, such as MagCache, still work.

A replay launches the same kernels on the same addresses, and runs none of the block's Python code. So a block may depend
only on its arguments and weights. There are three ways to handle anything else:
- `outside_graphs` marks a function that must really run in every call. The block's graph is split around it.
- `depend_on` declares a setting that blocks read. Each value of the setting gets its own graphs.
- `eagerly` turns graphs off for a block or a network.

Communication between ranks stays outside the graphs. So each rank can capture, replay or run eagerly, independently of the others.
"""

import logging
import time
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial, wraps
from typing import Any, NamedTuple, Protocol
from weakref import WeakSet

import torch
from torch import Tensor, nn

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import UnsupportedOptionError
from aiprod_components.kernels.graph_buffers import Buffer, Buffers

log = logging.getLogger(__name__)

Arguments = tuple[tuple[Any, ...], dict[str, Any]]  # positional and keyword arguments
Replay = Callable[[], None]  # replays a captured graph

# Below, a "shape" stands for the shapes of all arguments of a block. Each shape needs its own graphs and buffers.
MAX_SHAPES = 16  # a network keeps graphs for at most this many shapes; further shapes run eagerly
# When a new shape appears, idle shapes are evicted to free their buffers. This many of the most recently used shapes are
# spared. Shapes can pile up quickly: with the model MiniMax-H3, every new prompt length adds two.
MAX_IDLE_SHAPES = 4
# A shape counts as idle once it has been unused for this long. Without this delay, requests that take turns would
# evict each other's graphs and capture them again in every pass.
IDLE_SECONDS = 60.0
PAUSE_SECONDS = 300.0  # graphs stay off for this long after running out of memory


class Pool(Protocol):
    """Captures graphs that share one memory pool; `nbytes` is the pool's size."""

    nbytes: int

    def capturing(self) -> AbstractContextManager[Replay]: ...


class CudaPool:
    """The `Pool` of a CUDA device: captures graphs on a side stream, and tracks the memory that they reserve."""

    def __init__(self, device: torch.device) -> None:
        self.nbytes = 0
        self._device = device
        self._handle = torch.cuda.graph_pool_handle()
        self._stream = torch.cuda.Stream(device)
        # torch frees a memory pool once none of its graphs is left. Holding the first graph keeps the pool alive.
        self._first: torch.cuda.CUDAGraph | None = None

    @contextmanager
    def capturing(self) -> Iterator[Replay]:
        """Capture a graph. Unlike `torch.cuda.graph`, do not synchronize or empty the allocator's cache: there are hundreds of graphs."""
        graph = torch.cuda.CUDAGraph()
        self._first = self._first or graph
        before = torch.cuda.memory_reserved(self._device)
        with torch.cuda.stream(self._stream):
            graph.capture_begin(self._handle, capture_error_mode="thread_local")  # other threads make previews meanwhile
            try:
                yield graph.replay
            finally:
                self.nbytes += max(torch.cuda.memory_reserved(self._device) - before, 0)
                self._end(graph)

    def _end(self, graph: torch.cuda.CUDAGraph) -> None:
        try:
            graph.capture_end()
        except RuntimeError:  # torch never releases the pool of a capture that CUDA has invalidated
            log.warning("a failed capture of a CUDA graph holds %.1f GB of GPU memory until the replica restarts", self.nbytes / 1e9)
            _stranded_bytes.append(self.nbytes)
            self.nbytes = 0
            raise


POOLS: dict[str, Callable[[torch.device], Pool]] = {"cuda": CudaPool}  # by type of device

# Set by a rehearsal, which counts work on the meta device. The hook receives and runs the work that a GPU would
# replay.
count_as_replay: ContextVar[Callable[[Callable[[], Any]], Any] | None] = ContextVar("count_as_replay", default=None)
_outside: ContextVar[Callable[[Callable[..., Any], Arguments], Any] | None] = ContextVar("outside", default=None)
_setting = ContextVar[Hashable]("setting", default=None)
_eager = ContextVar[tuple[nn.Module, ...]]("eager", default=())
_networks = WeakSet["BlockGraphs"]()
_stranded_bytes = list[int]()  # of each pool that torch will not release


def outside_graphs[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    """Let a function run in every call of its block, between two graphs. The block's shapes must decide those of its result."""

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        if (outside := _outside.get()) is None:
            return function(*args, **kwargs)
        with _set(_outside, None):
            return outside(function, (args, kwargs))

    return call


def depend_on(setting: Hashable) -> None:
    """Declare a value that this thread's blocks read from now on. Each value has graphs of its own."""
    _setting.set(setting)


def eagerly(module: nn.Module) -> AbstractContextManager[None]:
    """Use no graphs inside for a block, or for a whole network."""
    return _set(_eager, (*_eager.get(), module))


@contextmanager
def _set(variable: ContextVar[Any], value: Any) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


class _EagerCall(NamedTuple):
    """What a block, or a function outside of its graphs, was given and has made."""

    function: Callable[..., Any]
    given: Arguments
    made: Any


class _Call:
    """A call whose arguments and results are in buffers."""

    def __init__(self, eager: _EagerCall, buffers: Buffers, role: Hashable) -> None:
        self.function = eager.function
        self.inputs = buffers.get((role, "given"), eager.given)
        self.outputs = buffers.get((role, "made"), eager.made)
        self.given = buffers.replace(eager.given, _tensors_of(self.inputs))
        self.made = buffers.replace(eager.made, _tensors_of(self.outputs))
        self._buffers = buffers

    def run(self) -> None:
        args, kwargs = self.given
        self._buffers.fill(self.outputs, self.function(*args, **kwargs))


class _Capture:
    """One block's graphs for one shape, and the calls between them."""

    def __init__(self, block: nn.Module, eager: _EagerCall, between: list[_EagerCall], buffers: Buffers) -> None:
        self._buffers = buffers
        self._block = _Call(eager, buffers, "block")
        self._between = [_Call(each, buffers, number) for number, each in enumerate(between)]
        self._graphs: list[Replay] = []
        self._weights = [*block.parameters(), *block.buffers()]
        self._addresses = self._find_addresses()
        buffers.fill_once(self._block.inputs, eager.given, reader=self)

    @property
    def has_moved(self) -> bool:
        """Whether the weights have left the device since, and returned to other addresses."""
        return self._find_addresses() != self._addresses

    def _find_addresses(self) -> list[int]:
        return [weight.data_ptr() for weight in self._weights]

    def record(self, pool: Pool) -> None:
        calls = iter(self._between)
        with ExitStack() as capturing:

            def cut(_: Callable[..., Any], given: Arguments) -> Any:
                call = next(calls)
                self._buffers.fill(call.inputs, given)
                capturing.close()
                self._graphs.append(capturing.enter_context(pool.capturing()))
                return call.made

            self._graphs.append(capturing.enter_context(pool.capturing()))
            with _set(_outside, cut):
                self._block.run()

    def equals(self, eager: _EagerCall, between: list[_EagerCall]) -> bool:
        """Replay the eager call, and compare the bits. The calls between graphs are not repeated, since no other rank would join them."""
        for graph, call, expected in zip(self._graphs[:-1], self._between, between, strict=True):
            if not self._writes(graph, call.inputs, expected.given):
                return False
            self._buffers.fill(call.outputs, expected.made)
        return self._writes(self._graphs[-1], self._block.outputs, eager.made)

    def _writes(self, graph: Replay, buffers: list[Buffer], expected: Any) -> bool:
        for buffer in buffers:
            buffer.tensor.zero_()  # it may have an equal result of another block
        graph()
        pairs = zip(_tensors_of(buffers), self._buffers.tensors_in(expected), strict=True)
        return all(torch.equal(made.nan_to_num(), other.nan_to_num()) for made, other in pairs)

    def replay(self, given: Arguments) -> Any:
        self._buffers.fill_once(self._block.inputs, given, reader=self)
        for graph, call in zip(self._graphs, self._between, strict=False):
            graph()
            call.run()
        self._graphs[-1]()
        return self._buffers.replace(self._block.made, map(Buffer.copy, self._block.outputs))  # the next block overwrites them


def _tensors_of(buffers: Iterable[Buffer]) -> list[Tensor]:
    return [buffer.tensor for buffer in buffers]


@dataclass
class _Shape:
    used_at: float = 0.0
    captures: dict[nn.Module, _Capture] = field(default_factory=dict[nn.Module, _Capture])


class BlockGraphs:
    """The graphs of one network. `errors` says which classes of block have fallen back to eager calls, and why."""

    def __init__(self, network: nn.Module, device: torch.device) -> None:
        self.network = network
        self.errors: dict[str, str] = {}
        self.replays = 0
        self._device = device
        self._buffers = Buffers(device)
        self._shapes: dict[Hashable, _Shape] = {}
        self._pool: Pool | None = None
        self._paused_until = 0.0
        self._rehearsed: set[Buffer] = set()

    @property
    def pool_bytes(self) -> int:
        return 0 if self._pool is None else self._pool.nbytes

    def call(self, block: nn.Module, forward: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        given = args, kwargs
        if (shape := self._shape_of(block, given)) is None:
            return forward(*args, **kwargs)
        if self._device.type == "meta":
            return self._rehearse(forward, given)
        if (capture := shape.captures.get(block)) is None or capture.has_moved:
            return self._capture(block, forward, given, shape)
        self.replays += 1
        return capture.replay(given)

    def drop(self) -> None:
        self._shapes.clear()
        self._pool = None

    def pause(self) -> bool:
        """Leave all memory to eager calls for a while, and return whether there were graphs."""
        if not self._shapes:
            return False
        log.warning("CUDA graphs of %s pause for %.0f s: GPU memory ran out", type(self.network).__name__, PAUSE_SECONDS)
        self._paused_until = time.monotonic() + PAUSE_SECONDS
        self.drop()
        return True

    def _shape_of(self, block: nn.Module, given: Arguments) -> _Shape | None:
        """Return the graphs for a call's shapes (None: it is made eagerly)."""
        now = time.monotonic()
        is_excluded = block in _eager.get() or self.network in _eager.get() or type(block).__name__ in self.errors
        if is_excluded or now < self._paused_until or not torch.is_inference_mode_enabled():
            return None
        try:
            key = self._buffers.form_of(given), _setting.get()
        except TypeError as error:
            self._fall_back(block, str(error))
            return None
        if key not in self._shapes:
            self._drop_idle_shapes(now)
            if len(self._shapes) >= MAX_SHAPES:
                return None
        shape = self._shapes.setdefault(key, _Shape())
        shape.used_at = now
        return shape

    def _drop_idle_shapes(self, now: float) -> None:
        oldest_first = sorted(self._shapes, key=lambda key: self._shapes[key].used_at)
        for key in oldest_first[:-MAX_IDLE_SHAPES]:
            if now - self._shapes[key].used_at >= IDLE_SECONDS:
                del self._shapes[key]

    def _capture(self, block: nn.Module, forward: Callable[..., Any], given: Arguments, shape: _Shape) -> Any:
        """Make a call eagerly, which also compiles its kernels, and keep a graph of it if that has the same result."""
        between: list[_EagerCall] = []

        def note(function: Callable[..., Any], own: Arguments) -> Any:
            between.append(_call_eagerly(function, own))
            return between[-1].made

        with _set(_outside, note):
            eager = _call_eagerly(forward, given)
        try:
            self._buffers.form_of(eager.made)
            capture = _Capture(block, eager, between, self._buffers)
            if not shape.captures and self._device.type == "cuda":
                torch.cuda.empty_cache()  # during a capture, the allocator cannot do this itself to free memory
            self._pool = self._pool or POOLS[self._device.type](self._device)
            capture.record(self._pool)
            if capture.equals(eager, between):
                shape.captures[block] = capture
            else:
                self._fall_back(block, "its replay differs from the eager call")
        except Exception as error:  # noqa: BLE001 - CUDA and its libraries raise whatever they like
            cause = _first_of(error)
            if is_out_of_memory(cause):
                self.pause()
            else:
                self._fall_back(block, " ".join(f"{type(cause).__name__}: {cause}".split())[:300])
        return eager.made

    def _rehearse(self, forward: Callable[..., Any], given: Arguments) -> Any:
        """Make a replay's copies on the meta device, and let its kernels count as one launch."""
        buffers = self._buffers
        inputs = buffers.get("given", given)
        buffers.fill_once(inputs, given, reader=forward)

        def replay() -> tuple[Any, list[Buffer]]:
            made = _call_eagerly(forward, given).made
            outputs = buffers.get("made", made)
            buffers.fill(outputs, made)
            return buffers.replace(made, _tensors_of(outputs)), outputs

        count = count_as_replay.get()
        made, outputs = replay() if count is None else count(replay)
        self._rehearsed.update(inputs, outputs)
        return buffers.replace(made, map(Buffer.copy, outputs))

    def _fall_back(self, block: nn.Module, error: str) -> None:
        name = type(block).__name__
        log.warning("CUDA graphs of %s fall back to eager calls: %s", name, error)
        self.errors[name] = error
        self.drop()  # the pool may be left with half a capture


def _call_eagerly(function: Callable[..., Any], given: Arguments) -> _EagerCall:
    args, kwargs = given
    return _EagerCall(function, given, function(*args, **kwargs))


def _first_of(error: BaseException) -> BaseException:
    """Return the error that has broken a capture. Ending that capture raises another."""
    return error if error.__context__ is None else _first_of(error.__context__)


def graph_blocks(network: nn.Module, blocks: Iterable[nn.Module], *, device: torch.device) -> None:
    """Let these blocks of a network replay graphs in inference mode. Raises UnsupportedOptionError unless the device has graphs."""
    if device.type not in (*POOLS, "meta"):
        raise UnsupportedOptionError(
            f"cuda_graphs needs a CUDA GPU, and the device is {device.type}; leave cuda_graphs out, or give the stage num_gpus"
        )
    graphs = BlockGraphs(network, device)
    _networks.add(graphs)
    for block in blocks:
        block.forward = partial(graphs.call, block, block.forward)


def all_graphs() -> list[BlockGraphs]:
    """Return the graphs of all networks of this process."""
    return list(_networks)


def pooled_bytes() -> int:
    """Return the GPU memory that this process has reserved for graphs, and that nothing else can use."""
    return sum(_stranded_bytes) + sum(graphs.pool_bytes for graphs in all_graphs())


def drop_graphs(network: nn.Module | None = None) -> None:
    """Free the graphs of a network, or of all. Their next calls capture anew."""
    for graphs in all_graphs():
        if network in (None, graphs.network):
            graphs.drop()


def pause_graphs() -> bool:
    """Free all graphs of this process because memory has run out, and return whether there were any."""
    return any([graphs.pause() for graphs in all_graphs()])  # noqa: C419 - all must pause
