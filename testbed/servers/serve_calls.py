"""The handles, responses and replica processes of the stand-in for Serve.

They follow `ray.serve.handle`: a call waits in its caller until a replica has capacity, what a method
raises arrives as a RayTaskError, and a cancelled call ends only when its method does.
"""

import asyncio
import threading
import traceback
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, InvalidStateError, wait
from contextlib import closing, suppress
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any

from ray import cloudpickle
from ray.exceptions import ActorDiedError, RayActorError, RayError, RayTaskError, TaskCancelledError
from ray.serve.exceptions import BackPressureError, DeploymentUnavailableError, RayServeException, RequestCancelledError

STOP_SECONDS = 120.0
MAX_FAILED_CHECKS = 3  # in a row


@dataclass(frozen=True)
class Request:
    """A method of a deployment, and what it is called with."""

    deployment: str
    method: str
    arguments: tuple[Any, ...]
    named: dict[str, Any]


class Call:
    """A request that a process has accepted. `outcome` gets its result or its error."""

    def __init__(self, request: Request, process: "Process") -> None:
        self.outcome = Future[Any]()
        self.outcome.set_running_or_notify_cancel()  # a caller who stops waiting does not cancel it
        self._request = request
        self._process = process
        process.loop.call_soon_threadsafe(self._begin, context=Context())

    def _begin(self) -> None:
        self._task = asyncio.create_task(self._answer())
        self._task.add_done_callback(self._note_end)

    async def _answer(self) -> Any:
        request = self._request
        named = {name: await _resolve(value) for name, value in request.named.items()}
        try:
            result = getattr(self._process.instance, request.method)(*request.arguments, **named)
            return await result if asyncio.iscoroutine(result) else result
        except RayError, RayServeException:
            raise  # which is how a test lets the call itself fail
        except Exception as error:
            cause = cloudpickle.loads(cloudpickle.dumps(error))
            wrapped = RayTaskError(request.method, traceback.format_exc(), cause, proctitle="stand-in", pid=1, ip="127.0.0.1")
            raise wrapped.as_instanceof_cause() from error

    def _note_end(self, task: asyncio.Task[Any]) -> None:
        self.end(TaskCancelledError() if task.cancelled() else task.exception() or task.result())

    def end(self, outcome: Any) -> None:
        with suppress(InvalidStateError):  # its process was killed before
            self.outcome.set_result(outcome)

    def cancel(self) -> None:
        if not self.outcome.done():
            self._process.loop.call_soon_threadsafe(self._cancel)  # which comes after `_begin`

    def _cancel(self) -> None:
        self._task.cancel()

    def add_done_callback(self, callback: Callable[[BaseException | None], None]) -> None:
        """Tell of the call's end. As with Ray, what the method raises is a result, and no failure of the call."""

        def tell(done: Future[Any]) -> None:
            outcome = done.result()
            has_failed = isinstance(outcome, BaseException) and not isinstance(outcome, RayTaskError)
            callback(outcome if has_failed else None)

        self.outcome.add_done_callback(tell)

    async def result(self) -> Any:
        outcome = await asyncio.wrap_future(self.outcome)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome


class Response:
    """Stands in for a DeploymentResponse. `is_fetched` says whether its caller has asked for the result."""

    def __init__(self, request: Request) -> None:
        self.request = request
        self.accepted = Future[Call]()
        self.is_fetched = False
        self._is_cancelled = False

    def __await__(self) -> Generator[Any, None, Any]:
        self.is_fetched = True
        try:
            return (yield from _resolve(self).__await__())
        except asyncio.CancelledError, TaskCancelledError:
            if self._is_cancelled:
                raise RequestCancelledError from None
            raise

    async def _fetch_future_result_async(self) -> Call:
        return await asyncio.wrap_future(self.accepted)

    def cancel(self) -> None:
        """Cancel the call. Raises the error of one that could not be sent."""
        if not self._is_cancelled:
            self._is_cancelled = True
            if not self.accepted.cancel():
                self.accepted.result().cancel()


async def _resolve(value: Any) -> Any:
    if not isinstance(value, Response):
        return value
    call = await asyncio.wrap_future(value.accepted)
    return await call.result()


class Process:
    """Stands in for the process of a replica. Without a `loop` it has a thread of its own, and can be killed."""

    def __init__(self, instance: Any, loop: asyncio.AbstractEventLoop | None, lock: "threading.RLock") -> None:
        self.instance = instance
        self.loop = loop or asyncio.new_event_loop()
        self.calls: set[Call] = set()
        self.is_serving = True
        self.failed_checks = 0
        self.update: Future[Any] | None = None  # its latest `reconfigure`
        self._lock = lock
        self._thawed = threading.Event()
        self._killed = Future[None]()
        self._thread = threading.Thread(target=self._run_loop, name="stand-in", daemon=True)
        if loop is None:
            self._thread.start()

    def _run_loop(self) -> None:
        with closing(self.loop):
            self.loop.run_forever()
            while tasks := asyncio.all_tasks(self.loop):  # a cancelled task may start another
                for task in tasks:
                    task.cancel()
                self.loop.run_until_complete(asyncio.wait(tasks))

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine in the process, and wait for its result. Call it from another thread."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(STOP_SECONDS)

    @property
    def is_updating(self) -> bool:
        return self.update is not None and not self.update.done()

    def check_health(self) -> bool:
        """Return whether Serve would keep the process. Like Serve, check none that is being updated. Call it from another thread."""
        if self.is_updating:
            return True
        check = asyncio.run_coroutine_threadsafe(self.instance.check_health(), self.loop)
        wait([check, self._killed], STOP_SECONDS, return_when=FIRST_COMPLETED)
        if check.done():
            has_failed = check.exception() or (self.update is not None and self.update.exception())
            self.failed_checks = self.failed_checks + 1 if has_failed else 0
        return self.failed_checks < MAX_FAILED_CHECKS

    def kill(self, *, is_preempted: bool = False) -> None:
        """Fail its calls and freeze its event loop, so that no handler cleans up. Work in its other threads still ends."""
        assert self._thread.is_alive(), "only a process with a thread of its own can be killed"
        self.loop.call_soon_threadsafe(self._thawed.wait)
        with suppress(InvalidStateError):  # it was killed before
            self._killed.set_result(None)
        for call in self._close():
            call.end(RayActorError(preempted=True) if is_preempted else ActorDiedError())

    def stop(self) -> None:
        """End a process that has its own thread. One that was killed runs its handlers now, so check what it has left before."""
        if self._thread.is_alive():
            self._thawed.set()
            self.run(self.end())
            self.loop.call_soon_threadsafe(self.loop.stop)
            self._thread.join(STOP_SECONDS)

    async def end(self) -> None:
        """Take no more calls, wait for those under way, and call the destructor, as Serve does. Await it in the process's loop."""
        for call in self._close():
            await asyncio.wrap_future(call.outcome)
        if hasattr(self.instance, "__del__") and (ending := self.instance.__del__()) is not None:
            await ending

    def _close(self) -> list[Call]:
        with self._lock:
            self.is_serving = False
            return list(self.calls)


class Deployment:
    """Stands in for a deployment and its handle: `deployment.METHOD.remote(...)` calls one of its processes.

    A process accepts `ongoing` calls, and `queued` more may wait. `on_the_way` may delay a request, or raise Serve's error for it.
    `counts` has the number of calls of each method.
    """

    def __init__(
        self, name: str, *, ongoing: int = 1000, queued: int = 1000, on_the_way: Callable[[Request], Awaitable[None]] | None = None
    ) -> None:
        self.name = name
        self.ongoing = ongoing
        self.processes: list[Process] = []
        self.counts = Counter[str]()
        self._queued = queued
        self._on_the_way = on_the_way
        self._waiting = deque[Response]()
        self._lock = threading.RLock()

    @property
    def serving(self) -> list[Process]:
        return [process for process in self.processes if process.is_serving]

    def start(self, instance: Any, loop: asyncio.AbstractEventLoop | None = None) -> Process:
        """Add a replica."""
        process = Process(instance, loop, self._lock)
        self.processes.append(process)
        self._assign()
        return process

    def update_config(self, user_config: Mapping[str, Any]) -> list[Future[Any]]:
        """Begin to reconfigure all processes, which go on taking calls. Return when each ends."""
        updates = list[Future[Any]]()
        for process in self.serving:
            process.update = asyncio.run_coroutine_threadsafe(process.instance.reconfigure(user_config), process.loop)
            updates.append(process.update)
        return updates

    def stop_unhealthy(self) -> int:
        """Check each process once, stop those that have failed too often, and return their number. The caller starts new ones."""
        unhealthy = [process for process in self.serving if not process.check_health()]
        for process in unhealthy:
            process.stop()
        return len(unhealthy)

    def __getattr__(self, method: str) -> Any:
        if method.startswith("_"):
            raise AttributeError(method)
        return SimpleNamespace(remote=partial(self._send, method))

    def broadcast(self, method: str, *arguments: Any) -> Any:
        request = Request(self.name, method, arguments, {})
        with self._lock:
            calls = [self._call(request, process) for process in self.serving]

        async def results_async() -> list[Any]:
            if not calls:
                raise DeploymentUnavailableError(self.name)
            return [await call.result() for call in calls]

        return SimpleNamespace(results_async=results_async)

    def _send(self, method: str, /, *arguments: Any, **named: Any) -> Response:
        response = Response(Request(self.name, method, arguments, named))
        routing = asyncio.create_task(self._route(response))
        response.accepted.add_done_callback(lambda accepted: accepted.cancelled() and routing.cancel())
        return response

    async def _route(self, response: Response) -> None:
        try:
            if self._on_the_way is not None:
                await self._on_the_way(response.request)
            with self._lock:
                waiting = sum(not each.accepted.cancelled() for each in self._waiting)
                if waiting >= self._queued:
                    raise BackPressureError(waiting, self._queued)
                self._waiting.append(response)
        except (RayError, RayServeException) as error:
            response.accepted.set_exception(error)
        self._assign()

    def _assign(self) -> None:
        """Give waiting calls to the processes that have room, in the order of their arrival."""
        with self._lock:
            while self._waiting and (free := [each for each in self.serving if len(each.calls) < self.ongoing]):
                response = self._waiting.popleft()
                if response.accepted.set_running_or_notify_cancel():
                    response.accepted.set_result(self._call(response.request, _choose(response.request, free)))

    def _call(self, request: Request, process: Process) -> Call:
        def make_room(_: object) -> None:
            with self._lock:
                process.calls.remove(call)
                self._assign()

        self.counts[request.method] += 1
        call = Call(request, process)
        process.calls.add(call)
        call.outcome.add_done_callback(make_room)
        return call


def _choose(request: Request, free: list[Process]) -> Process:
    """Return the process with the fewest calls; for a report its job's dispatcher, as `OwnerRouter` does."""
    if request.method == "report":
        owner = request.arguments[0].job.claim.owner
        free = [process for process in free if process.instance.owner == owner] or free
    return min(free, key=lambda process: len(process.calls))
