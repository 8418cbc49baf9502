"""Intercept a diffusers transformer's loop over its blocks, so that a forward pass can skip blocks or cache their results."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from operator import itemgetter
from typing import Any

from torch import Tensor, nn

from aiprod_components.stages.block_cache import BlockRunner, Streams

# A route takes the real blocks, and yields the callables that the transformer's loop runs in their place.
Route = Callable[[Iterator[Any]], Iterator[Any]]
# The names of the arguments in which a block receives tokens. Where a transformer passes them by position, the video's
# tokens are the first argument, and the prompt's tokens are the second.
VIDEO_ARGUMENT = "hidden_states"
AUDIO_ARGUMENT = "audio_hidden_states"
PROMPT_ARGUMENT = "encoder_hidden_states"


class RoutedBlocks(nn.ModuleList):
    """A list of blocks whose iteration can be redirected by a `Route`. It needs no hooks, so the blocks compile as usual."""

    _route: Route | None = None

    def __iter__(self) -> Iterator[Any]:
        blocks: Iterator[Any] = super().__iter__()
        return blocks if self._route is None else self._route(blocks)

    @contextmanager
    def routed(self, route: Route) -> Iterator[None]:
        """Apply a route to the forward pass that runs inside this context."""
        self._route = route
        try:
            yield
        finally:
            self._route = None


@contextmanager
def intercept_blocks(lists: Sequence[RoutedBlocks], call: Callable[..., Any]) -> Iterator[None]:
    """Inside this context, replace each call of a block in one of the `lists` by `call(block, *args, **kwargs)`."""
    with ExitStack() as routes:
        for each in lists:
            routes.enter_context(each.routed(lambda blocks: (partial(call, block) for block in blocks)))
        yield


def route_to_runner(
    runner: BlockRunner, lists: Sequence[RoutedBlocks], *, returns: Sequence[str], input_to_cache: Callable[[Streams], Streams] = tuple
) -> AbstractContextManager[None]:
    """Return a context in which `runner` (see `stages/block_cache.py`) skips these blocks or caches their result.

    `returns` says what a block returns, in order. For example, (VIDEO_ARGUMENT, AUDIO_ARGUMENT) means the new video
    tokens and the new audio tokens. `input_to_cache` takes the first block's input, and returns the input that the cache
    should record. The default, `tuple`, leaves the input unchanged.
    """
    if runner.is_inactive:
        return nullcontext()
    block_count = sum(map(len, lists))
    return intercept_blocks(lists, _BlockCalls(runner, block_count, returns, input_to_cache))


class _BlockCalls:
    """Answers a transformer's calls of its blocks. Skipped ones return their input, and only the last one's result counts."""

    def __init__(self, runner: BlockRunner, count: int, returns: Sequence[str], input_to_cache: Callable[[Streams], Streams]) -> None:
        self._runner = runner
        self._count = count
        self._returns = returns
        self._input_to_cache = input_to_cache
        self._streams = [name for name in returns if name != PROMPT_ARGUMENT]  # no layer after the blocks reads the prompt's tokens
        self._called = 0
        self._computes = not runner.is_skipped

    def __call__(self, block: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        tokens = given = dict(zip((VIDEO_ARGUMENT, PROMPT_ARGUMENT), args, strict=False)) | kwargs
        if self._computes:
            made = block(*args, **kwargs)
            tokens = dict(zip(self._returns, (made,) if isinstance(made, Tensor) else made, strict=True))
        self._called += 1
        if self._called == 1:
            entered = self._input_to_cache(self._streams_in(given))
            self._computes = bool(self._runner.choose_rows(entered, self._streams_in(tokens) if self._runner.threshold else entered))
        if self._called == self._count:
            tokens |= zip(self._streams, self._runner.finish(self._streams_in(tokens)), strict=True)
        return itemgetter(*self._returns)(tokens)  # a single one is no tuple

    def _streams_in(self, tokens: Mapping[str, Tensor]) -> Streams:
        return tuple(tokens[name] for name in self._streams)
