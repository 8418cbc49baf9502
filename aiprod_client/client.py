"""Define the blocking `Client`, which runs the coroutines of `async_client.py` to completion in the caller's thread."""

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from functools import wraps
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from aiprod_client.async_client import Calls
from aiprod_client.backends import BlockingBackend, run, run_each
from aiprod_client.batches import Batch, BatchResult
from aiprod_client.connection import Connection
from aiprod_client.many import DEFAULT_PATIENCE, IN_FLIGHT, PromptRequest, Result
from aiprod_client.retries import DEFAULT_RETRIES, Retries
from aiprod_client.video import Event, VideoJob

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(call: Callable[Concatenate[Calls, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate["Client", P], T]:
    """Wrap a coroutine of `Calls` as a blocking method of `Client`."""

    @wraps(call)
    def method(self: "Client", *args: P.args, **kwargs: P.kwargs) -> T:
        return run(call(self.calls, *args, **kwargs))

    return method


class Client:
    """A client of an AIPROD server.

    Every method raises AiprodClientError if the server refuses the request, and NoAnswerError if it cannot be reached or does not answer.
    Requests that fail with a transient error are retried; that is safe, since each creation has an idempotency key.

    Args:
      base_url: The server's URL. By default $AIPROD_SERVER, or this machine.
      api_key: By default $AIPROD_API_KEY.
      timeout: Seconds that the server may be silent before or during a response. It does not limit how long a video may take.
      retries: How failed requests are repeated.
    """

    def __init__(
        self,
        base_url: str | None = None,
        *,
        api_key: str | None = None,
        timeout: float = 60.0,
        retries: Retries = DEFAULT_RETRIES,
    ) -> None:
        self._connection = Connection(BlockingBackend, base_url, api_key=api_key, timeout=timeout, retries=retries)
        self.base_url = self._connection.server
        self.calls = Calls(self._connection)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections."""
        run(self._connection.backend.close())

    def perform(self, flow: Awaitable[T]) -> T:
        """Run a coroutine of `self.calls` to completion, and return its result."""
        return run(flow)

    create = _blocking(Calls.create)
    remix = _blocking(Calls.remix)
    finish = _blocking(Calls.finish)
    edit = _blocking(Calls.edit)
    extend = _blocking(Calls.extend)
    retrieve = _blocking(Calls.retrieve)
    cancel = _blocking(Calls.cancel)
    delete = _blocking(Calls.delete)
    list = _blocking(Calls.list)
    wait = _blocking(Calls.wait)
    download = _blocking(Calls.download)
    links = _blocking(Calls.links)
    generate = _blocking(Calls.generate)
    plan = _blocking(Calls.plan)
    models = _blocking(Calls.models)
    ready = _blocking(Calls.ready)
    applications = _blocking(Calls.applications)
    upload_requests = _blocking(Calls.upload_requests)
    upload_media = _blocking(Calls.upload_media)
    delete_file = _blocking(Calls.delete_file)
    create_batch = _blocking(Calls.create_batch)
    retrieve_batch = _blocking(Calls.retrieve_batch)
    list_batches = _blocking(Calls.list_batches)
    cancel_batch = _blocking(Calls.cancel_batch)
    resolve_names = _blocking(Calls.resolve_names)
    usage = _blocking(Calls.usage)
    usage_csv = _blocking(Calls.usage_csv)
    operator_status = _blocking(Calls.operator_status)
    list_jobs = _blocking(Calls.list_jobs)
    retrieve_job = _blocking(Calls.retrieve_job)
    cancel_jobs = _blocking(Calls.cancel_jobs)
    retry_jobs = _blocking(Calls.retry_jobs)
    set_paused = _blocking(Calls.set_paused)
    set_draining = _blocking(Calls.set_draining)
    operator_log = _blocking(Calls.operator_log)

    def iterate(self, *, limit: int = 100, order: str = "desc") -> Iterator[VideoJob]:
        return run_each(self.calls.iterate(limit=limit, order=order))

    def stream(self, video: str | VideoJob) -> Iterator[Event]:
        return run_each(self.calls.stream(video))

    def play(self, video: str | VideoJob, *, offset: int = 0, patience: float = 0.0) -> Iterator[bytes]:
        return run_each(self.calls.play(video, offset=offset, patience=patience))

    def create_many(
        self, requests: Iterable[PromptRequest], *, idempotency_key: str | None = None, patience: float = DEFAULT_PATIENCE
    ) -> Iterator[Result[VideoJob]]:
        return run_each(self.calls.create_many(requests, idempotency_key=idempotency_key, patience=patience))

    def follow(
        self, videos: Iterable[str | VideoJob | Result[VideoJob]], *, in_flight: int = IN_FLIGHT, patience: float = DEFAULT_PATIENCE
    ) -> Iterator[Result[VideoJob]]:
        return run_each(self.calls.follow(videos, in_flight=in_flight, patience=patience))

    def follow_batch(self, batch: str | Batch, *, on_change: Callable[[Batch], object] | None = None) -> Iterator[BatchResult]:
        return run_each(self.calls.follow_batch(batch, on_change=on_change))

    follow_batch.__doc__ = Calls.follow_batch.__doc__
    iterate.__doc__ = Calls.iterate.__doc__
    stream.__doc__ = Calls.stream.__doc__
    play.__doc__ = Calls.play.__doc__
    create_many.__doc__ = Calls.create_many.__doc__
    follow.__doc__ = Calls.follow.__doc__
