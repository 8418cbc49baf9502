"""Process an iterable of any length with a bounded number of requests in flight, and yield one Result per item.

The client's methods `create_many` (which creates videos) and `follow` (which waits for videos to end) both use the loop
`each_result`. The loop sends its requests through an `Exchange`, over HTTP or gRPC.
"""

import logging
import math
import time
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar
from uuid import uuid4

from aiprod_client import routes
from aiprod_client.errors import AiprodClientError
from aiprod_client.retries import pause_for
from aiprod_client.settings import VideoSettings

IN_FLIGHT = 100  # how many items may wait for their result at once, by default
MAX_IN_FLIGHT = 1000  # the server's limit on that number
# The max length of the user's idempotency key. It is below the server's limit of 255, since each item's index is appended.
MAX_KEY_LENGTH = 200
DEFAULT_PATIENCE = 300.0  # the default `patience`: seconds to wait for a stopped server to come back
GATHER_SECONDS = 1.0  # how long `follow` collects ids from the iterable before it asks about them
RECONNECT_SECONDS = 1.0  # the pause between two tries to reach a server that has stopped

log = logging.getLogger("aiprod_client")

T = TypeVar("T")
Q = TypeVar("Q")  # a request in the form that an `Exchange` sends
Q_contra = TypeVar("Q_contra", contravariant=True)  # like Q, for the type parameter of `Exchange`
V = TypeVar("V")  # a video job, as the protocol represents it
Items = Iterable[T] | AsyncIterable[T]
Sleep = Callable[[float], Awaitable[None]]
PromptRequest = str | tuple[str, VideoSettings]  # one request: a prompt, alone or with its settings


@dataclass(frozen=True)
class Result(Generic[V]):
    """The outcome of one item of `create_many` or `follow`: its `index` in the iterable, its `video`, and its `error` or None.

    If the request was refused or the id is unknown, `video` is None. If the video failed or was cancelled, both `video` and
    `error` are set.
    """

    index: int
    video: V | None = None
    error: AiprodClientError | None = None


class Exchange(Protocol[Q_contra, V]):
    """Carries requests over HTTP or gRPC. `responded_at` is the `time.monotonic()` of the last response, or None."""

    responded_at: float | None

    async def __call__(self, pending: Mapping[str, Q_contra], /, *, wait: bool) -> list[tuple[str, V | None, AiprodClientError | None]]:
        """Send those `pending` requests that have not been sent yet, and return the results that have arrived, as (key, video, error).

        `pending` has each request under its key. With `wait`, the call may block until there is a result.
        """
        ...

    def is_server_down(self, error: AiprodClientError, /) -> bool:
        """Return whether an error means that the server is down, stopping or starting."""
        ...


async def each_result(
    items: Items[Any],
    prepare: Callable[[int, Any], tuple[str, Q]],
    exchange: Exchange[Q, V],
    *,
    in_flight: int,
    patience: float,
    sleep: Sleep,
    gather_seconds: float = 0.0,
) -> AsyncGenerator[Result[V], None]:
    """Send a request for each item, and yield the results as they arrive.

    `prepare` returns an item's key and request; an error that it raises fails only that item.
    An item that is itself a Result keeps its index, and is passed through if it has an error.
    """
    if not 1 <= in_flight <= MAX_IN_FLIGHT:
        raise ValueError(f"in_flight must be 1 to {MAX_IN_FLIGHT}, got {in_flight}")
    source = _Source(items)
    num_in_flight = 0
    pending: dict[str, Q] = {}
    indexes: dict[str, list[int]] = {}  # an id may be given twice
    while pending or not source.has_ended:
        until = time.monotonic() + gather_seconds
        while num_in_flight < in_flight and (entry := await source.read()) is not None:
            index, item = entry
            if isinstance(item, Result) and item.error is not None:
                yield item
            else:
                index, item = (item.index, item.video) if isinstance(item, Result) else entry
                try:
                    key, request = prepare(index, item)
                except (AiprodClientError, OSError, TypeError, ValueError) as error:
                    yield Result(index, error=_as_refusal(error))
                else:
                    pending[key] = request
                    num_in_flight = num_in_flight + 1
                    indexes.setdefault(key, []).append(index)
            if time.monotonic() >= until:
                break
        if pending:
            wait = num_in_flight >= in_flight or source.has_ended
            for key, video, failure in await _call_with_patience(exchange, pending, wait=wait, patience=patience, sleep=sleep):
                del pending[key]
                for index in indexes.pop(key):
                    num_in_flight -= 1
                    yield Result(index, video, failure)
    if source.error is not None:
        raise source.error


def followed(
    videos: Items[Any], exchange: Exchange[None, V], *, in_flight: int, patience: float, sleep: Sleep
) -> AsyncGenerator[Result[V], None]:
    """`each_result` for videos or their ids, which are sent several at a time."""
    return each_result(videos, _prepare_id, exchange, in_flight=in_flight, patience=patience, sleep=sleep, gather_seconds=GATHER_SECONDS)


class _Source:
    """The user's iterable. An error in it counts as its end, and is kept until the items in flight have their results."""

    def __init__(self, items: Items[Any]) -> None:
        if isinstance(items, str):
            raise TypeError(f"expected an iterable of many, got the text {items[:60]!r}; put it into a list")
        self._items: Any = aiter(items) if isinstance(items, AsyncIterable) else iter(items)
        self._is_async = isinstance(items, AsyncIterable)
        self._index = -1
        self.has_ended = False
        self.error: Exception | None = None

    async def read(self) -> tuple[int, Any] | None:
        """Return the next item with its index, or None at the end."""
        if self.has_ended:
            return None
        try:
            item = await anext(self._items) if self._is_async else next(self._items)
        except Exception as error:  # noqa: BLE001 `each_result` raises it
            self.has_ended = True
            self.error = None if isinstance(error, StopIteration | StopAsyncIteration) else error
            return None
        self._index += 1
        return self._index, item


async def _call_with_patience(
    exchange: Exchange[Q, V], pending: Mapping[str, Q], *, wait: bool, patience: float, sleep: Sleep
) -> list[tuple[str, V | None, AiprodClientError | None]]:
    """Call the exchange. A server that has answered before gets `patience` seconds to return."""
    gone_at = -math.inf
    while True:
        try:
            return await exchange(pending, wait=wait)
        except AiprodClientError as error:
            if exchange.responded_at is None or not exchange.is_server_down(error):
                raise
            if exchange.responded_at > gone_at and patience:
                gone_at = time.monotonic()
                log.warning("%s; waiting %g s for the server to return", error, patience)
            left = gone_at + patience - time.monotonic()
            if left <= 0:
                raise
            await sleep(pause_for(error, RECONNECT_SECONDS, left=left))


def _as_refusal(error: Exception) -> AiprodClientError:
    message = f"a setting has the wrong type: {error}" if isinstance(error, TypeError) else str(error)
    return error if isinstance(error, AiprodClientError) else AiprodClientError(message, code="invalid_request")


def key_prefix(idempotency_key: str | None) -> str:
    """Return what the key of each request begins with; its index follows. Raises ValueError."""
    key = str(uuid4()) if idempotency_key is None else idempotency_key
    if not (1 <= len(key) <= MAX_KEY_LENGTH and key.isascii() and key.isprintable() and key == key.strip()):
        raise ValueError(
            f"idempotency_key must be 1 to {MAX_KEY_LENGTH} printable ASCII characters without spaces around, got {key[:60]!r}"
        )
    return f"{key}-"


def split(wanted: PromptRequest) -> tuple[str, VideoSettings]:
    """Return the prompt and the settings. Raises ValueError for anything else."""
    match wanted:
        case str():
            return wanted, VideoSettings()
        case (str(), VideoSettings()):
            return wanted[0], wanted[1]
        case _:
            raise ValueError(f"a request must be a prompt or (prompt, VideoSettings), got {repr(wanted)[:60]}")


def _prepare_id(index: int, video: Any) -> tuple[str, None]:
    """The key of a video to follow is its id. Raises AiprodClientError."""
    name = getattr(video, "id", video)
    return routes.id_of(name if isinstance(name, str) else repr(name)), None


def not_found(video_id: str) -> AiprodClientError:
    return AiprodClientError(f"there is no video {video_id!r}; it may have been deleted, or have expired", code="not_found", status=404)
