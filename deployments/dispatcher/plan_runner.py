"""Run a plan on Ray Serve: call a stage for each step, and return the last result.

Intermediate results, such as latents, pass from replica to replica through Ray's object store.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from ray.exceptions import NodeDiedError, ObjectLostError, RayActorError, RayTaskError, TaskCancelledError, WorkerCrashedError
from ray.serve.exceptions import BackPressureError, RayServeException, ReplicaUnavailableError
from ray.serve.handle import DeploymentHandle

from aiprod_components.calls.decoding import RAW_FRAMES, DecodeVideo
from aiprod_components.errors import CancelledError, NotReadyError, ReplicaLostError
from aiprod_components.plan import Plan, Step, call_cost, split_stage_id
from aiprod_components.values import Upload
from deployments import ray_internals
from deployments.config.defaults import API, MODERATOR
from deployments.messages.envelope import Envelope
from deployments.messages.orders import CachedStep, Order

# Ray's errors for a replica or result that is gone.
REPLICA_LOST = (RayActorError, ObjectLostError, NodeDiedError, WorkerCrashedError, ReplicaUnavailableError)
NODE_ENDED = "node was terminated expectedly"  # text in Ray's error for a node that got SIGTERM; Ray gives no other sign
# A call contains a copy of each uploaded file that it uses, so many calls at once can take much memory. A step with uploads
# waits if sending it would put more than this many bytes of uploads into the plan's running calls. One such call may always run.
MAX_UPLOAD_BYTES_IN_FLIGHT = 1_000_000_000
# The decoder may make raw frames faster than later stages take them. So it waits while the plan has this many bytes of them in the
# object store, unless no call runs.
MAX_RAW_BYTES_IN_FLIGHT = 3_000_000_000
STOP_SECONDS = 30.0  # how long to wait for the stages to stop after their calls were cancelled


def order_without_job(step: Step) -> Order:
    """Return the message (`Order`) that asks a stage to run a step, for a plan that belongs to no job."""
    return Order(step.name, step.call)


async def admit_at_once(deployment: str, cost: float) -> Callable[[], None]:
    """Let a call be sent without waiting, and return a callback for the call's end that does nothing.

    This is the default for `admit` in `run_plan`. The jobs of a batch use `BatchGates.enter` instead, which may wait.
    """
    return lambda: None


async def run_plan(
    plan: Plan,
    *,
    handles: Mapping[str, DeploymentHandle],
    order: Callable[[Step], Order] = order_without_job,
    cached: Mapping[str, CachedStep | Envelope] | None = None,
    on_ended: Callable[[Step], None] = lambda step: None,
    on_result: Callable[[Step, Envelope], Awaitable[None]] | None = None,
    admit: Callable[[str, float], Awaitable[Callable[[], None]]] = admit_at_once,
) -> Envelope:
    """Run a plan on Ray Serve, whose router chooses a replica for each call.

    `handles` are the stages' Serve handles, keyed by `Step.stage_id`. That is `denoiser` for a stage of the plan's own
    family, and `flux.denoiser` for a stage of another family. `cached` has the results that already exist, by step name.

    The callbacks, in the order in which a step meets them:
    - `admit(deployment, cost)` is awaited before the step is sent. It returns a function to call when the call has ended.
      `deployment` is the stage's full name, APPLICATION.DEPLOYMENT, and `cost` is the call's estimated work (`call_cost`).
    - `order(step)` builds the message for the stage.
    - `on_ended(step)` is called when the call has ended, even if the stage raised an error.
    - `on_result(step, result)` gets the results of the output step and of side steps such as moderation checks.
      Steps that wait for such a result begin only after the callback has returned. If the callback raises, the plan ends.

    Raises the error that a stage raised, or ReplicaLostError when any call has lost its replica.
    Raises NotReadyError when a stage is full or not deployed, or its node was drained.
    After an error or a cancellation, this function cancels the running calls, and waits up to STOP_SECONDS for them to end.
    """
    # By step name. Most values are Serve responses: references into the object store, which are passed on without being fetched.
    results: dict[str, Any] = dict(cached or {})
    unsent = steps_to_run(plan, cached=results.keys())
    readers = Counter(name for step in unsent for name in step.inputs)  # how many steps have yet to read each result
    raw_bytes: dict[str, int] = {}  # of each sent step that decodes to raw frames
    refused = list[Step]()  # steps that a full stage has rejected
    # The running calls: for each task that waits for a call's end, the step and its Serve response.
    calls: dict[asyncio.Task[BaseException | None], tuple[Step, Any]] = {}
    lost = list[str]()  # the step whose call could not be sent or lost its replica
    try:
        while unsent or refused or calls:
            # Send a step only after its inputs' calls have ended. If an input's replica were lost later, Serve's
            # router would mistake that for an outage of the receiving replica, and resend the call for ever.
            for step in [step for step in unsent if results.keys() >= {*step.inputs, *step.after}]:
                if not _can_send(step, beside=(sent for sent, _ in calls.values())):
                    continue
                if isinstance(step.call, DecodeVideo) and step.call.container == RAW_FRAMES:
                    if calls and sum(size for name, size in raw_bytes.items() if readers[name]) > MAX_RAW_BYTES_IN_FLIGHT:
                        continue
                    raw_bytes[step.name] = plan.work_of(step).output_bytes
                unsent.remove(step)
                deployment = _deployment_of(step, plan)
                leave = await admit(deployment, call_cost(step.call, plan.work_of(step)) or 1.0)
                try:
                    response = handles[step.stage_id].run.remote(order(step), **{name: results[name] for name in step.inputs})
                except BaseException:
                    leave()
                    raise
                calls[end := asyncio.create_task(_end_of(response))] = step, response
                end.add_done_callback(lambda _, leave=leave: leave())
            end = (await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED))[0].pop()
            step, response = calls.pop(end)
            if (failure := end.result()) is None:
                results[step.name] = response
                on_ended(step)
                readers.subtract(step.inputs)
                # This frees the object store, such as of the raw frames of a film's shots.
                results |= {name: None for name in step.inputs if not readers[name] and name != plan.output}
                if step.is_side_effect or step.name == plan.output:
                    results[step.name] = await response
                    if on_result is not None:
                        await on_result(step, results[step.name])
                unsent = [*refused, *unsent]
                refused = []
            elif isinstance(failure, BackPressureError) and any(other.stage_id == step.stage_id for other, _ in calls.values()):
                refused.append(step)  # until a call of this plan frees a slot: a plan may be wider than a stage's queue
            else:
                lost.append(step.name)
                raise failure
        return results[plan.output]
    except BaseException as error:
        await _stop({end: response for end, (_, response) in calls.items()})
        if (cause := _unwrap(error)) is error:
            raise
        if isinstance(cause, ReplicaLostError):
            cause.steps = (*lost, *(step.name for end, (step, _) in calls.items() if _is_lost(end)))
        raise cause from error


def steps_to_run(plan: Plan, *, cached: Iterable[str]) -> list[Step]:
    """Return the steps that the plan's output and its steps aside need, given the results that are cached."""
    there = set(cached)
    needed = {plan.output, *(step.name for step in plan.steps if step.is_side_effect)}
    for step in reversed(plan.steps):
        if step.name in needed and step.name not in there:
            needed.update(step.inputs)
    return [step for step in plan.steps if step.name in needed and step.name not in there]


def _can_send(step: Step, *, beside: Iterable[Step]) -> bool:
    """Return whether MAX_UPLOAD_BYTES_IN_FLIGHT allows sending a step while the steps `beside` are running."""
    if not (own := _upload_bytes(step)):
        return True
    others = sum(map(_upload_bytes, beside))
    return not others or own + others <= MAX_UPLOAD_BYTES_IN_FLIGHT


def _upload_bytes(step: Step) -> int:
    return sum(len(part.data) for part in step.parts if isinstance(part, Upload))


def _deployment_of(step: Step, plan: Plan) -> str:
    """Return APPLICATION.DEPLOYMENT for a step. All families share the API's moderator."""
    application = API if step.stage_id == MODERATOR else plan.family
    return ".".join(split_stage_id(step.stage_id, family=application))


async def _end_of(response: Any) -> BaseException | None:
    """Wait until a call has ended, without fetching its result.

    Return the error if it could not be sent or has lost its replica. What a stage raises is its result, and ends the call that gets it.
    """
    try:
        call = await getattr(response, ray_internals.accepted_call_method)()
    except Exception as error:  # noqa: BLE001 - the call could not be sent; the caller raises this
        return error
    except asyncio.CancelledError:  # by Serve, before a replica took it
        return TaskCancelledError()
    end: Future[Any] = Future()
    end.set_running_or_notify_cancel()  # Ray's thread sets its result, also after this task is cancelled
    call.add_done_callback(end.set_result)
    outcome = await asyncio.wrap_future(end)
    return outcome if isinstance(outcome, BaseException) else None


def _is_lost(end: asyncio.Task[BaseException | None]) -> bool:
    return end.done() and not end.cancelled() and isinstance(end.result(), REPLICA_LOST)


async def _stop(calls: Mapping[asyncio.Task[BaseException | None], Any]) -> None:
    """Cancel calls, and wait for their ends: a cancelled call ends when its stage has stopped."""
    for response in calls.values():
        with suppress(Exception):  # a call that could not be sent raises its error here
            response.cancel()
    if calls:
        for end in (await asyncio.wait(calls, timeout=STOP_SECONDS))[1]:
            end.cancel()


def _unwrap(error: BaseException) -> BaseException:
    """Return the stage's own error without Ray's wrapping, and an AiprodError for a lost replica."""
    cause: Any = error
    while isinstance(cause, RayTaskError):
        cause = cause.cause
    if isinstance(cause, TaskCancelledError):
        return CancelledError("the work was cancelled while a stage did it")
    if isinstance(cause, RayActorError) and (cause.preempted or NODE_ENDED in str(cause)):
        return NotReadyError("the node of a stage was drained or reclaimed; try again in a few seconds")
    if isinstance(cause, REPLICA_LOST):
        return ReplicaLostError(f"a stage stopped while it worked for this request ({type(cause).__name__}); try again in a few seconds")
    if isinstance(cause, RayServeException):
        return NotReadyError(f"a stage is full or not deployed ({type(cause).__name__}); try again in a few seconds")
    return cause
