"""Test, on stand-in handles, how a plan runs, which steps are cancelled, and what the caller receives."""

import asyncio
from types import SimpleNamespace

import pytest
from ray.exceptions import ActorDiedError, ActorUnavailableError, OwnerDiedError, RayActorError, RayTaskError
from ray.serve.exceptions import BackPressureError, RequestCancelledError

from aiprod_components.architectures import make_family
from aiprod_components.calls import Denoise
from aiprod_components.errors import (
    CancelledError,
    InvalidMediaError,
    NotReadyError,
    ReplicaLostError,
    StoreUnavailableError,
    UnavailableError,
)
from aiprod_components.pipelines import parse_request
from aiprod_components.stage_table import STAGES
from aiprod_components.values import InputImage
from deployments.dispatcher.plan_runner import run_plan, steps_to_run
from deployments.messages.orders import CachedStep
from testbed.servers.serve_calls import Deployment
from tests.support.bodies import picture


class Graph:
    """Stands in for every stage. `act` answers a step, and `inputs` has what each step was sent with."""

    def __init__(self, act=None):
        self.act = act
        self.inputs = {}
        self.cancelled = []
        self.running = set()

    @property
    def fetched(self):
        """Return the inputs that the runner has read itself."""
        return [name for inputs in self.inputs.values() for name, response in inputs.items() if response.is_fetched]

    async def _note(self, request):
        self.inputs[request.arguments[0].step] = request.named

    async def _answer(self, order, **inputs):
        self.running.add(order.step)
        try:
            if self.act is not None:
                await self.act(order)
        except asyncio.CancelledError:
            await asyncio.sleep(0.01)  # a stage ends its current step
            self.cancelled.append(order.step)
            raise
        finally:
            self.running.remove(order.step)
        return f"result of {order.step}"

    async def walk(self, plan, **options):
        deployment = Deployment("stages", on_the_way=self._note)
        deployment.start(SimpleNamespace(run=self._answer), asyncio.get_running_loop())
        return await run_plan(plan, handles=dict.fromkeys(STAGES, deployment), **options)

    def run(self, plan, **options):
        return asyncio.run(self.walk(plan, **options))


def make_plan(**fields):
    family = make_family("miniature").without_audio()
    return parse_request({"prompt": "a red ball", **fields}, family=family).plan(family)


def drafts_of(plan):
    return [step.name for step in plan.steps if isinstance(step.call, Denoise) and step.stage_id == "denoiser"]


def remote_error(cause):
    return RayTaskError("run", "traceback", cause, proctitle="ray", pid=1, ip="127.0.0.1")


def test_responses_go_from_step_to_step_and_only_the_last_is_fetched():
    graph, plan = Graph(), make_plan()
    assert graph.run(plan) == "result of video"
    for step in plan.steps:
        assert {name: response.request.arguments[0].step for name, response in graph.inputs[step.name].items()} == {
            name: name for name in step.inputs
        }
    assert (graph.fetched, graph.cancelled) == ([], [])


def test_cancelling_the_caller_waits_for_the_running_step_and_fetches_nothing():
    async def cancel():
        task = asyncio.ensure_future(graph.walk(make_plan()))
        while "refined" not in graph.running:
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        return task.cancelled(), list(graph.cancelled)

    graph = Graph(lambda order: asyncio.sleep(60 if order.step == "refined" else 0))
    assert asyncio.run(cancel()) == (True, ["refined"])
    assert graph.fetched == [] and "video" not in graph.inputs


def test_a_lost_replica_ends_the_plan_at_once_and_its_result_goes_to_no_stage():
    plan = make_plan(best_of=2)
    slow, lost = drafts_of(plan)

    async def act(order):
        if order.step == lost:
            raise ActorUnavailableError("no answer", None)
        await asyncio.sleep(60 if order.step == slow else 0)

    graph = Graph(act)
    with pytest.raises(UnavailableError, match="ActorUnavailableError", check=lambda error: error.steps == (lost,)):
        graph.run(plan)
    assert graph.cancelled == [slow] and not any(lost in inputs for inputs in graph.inputs.values())


def test_a_plan_that_is_wider_than_a_stages_queue_takes_turns():
    async def act(order):
        if order.step in drafts and len(graph.running & drafts) > 1:
            raise BackPressureError(1, 1)
        await asyncio.sleep(0.01)

    plan = make_plan(best_of=4)
    graph, drafts = Graph(act), set(drafts_of(plan))
    assert graph.run(plan) == "result of video" and len(drafts) == 4


@pytest.mark.parametrize(("files", "at_once"), [(0.5, 1), (1.5, 1), (2, 2)])
def test_calls_that_carry_uploads_are_sent_up_to_a_number_of_bytes(monkeypatch, files, at_once):
    async def admit(place, cost):
        under_way.append(place)
        counts.append(under_way.count("miniature.vae_encoder"))
        return lambda: under_way.remove(place)

    under_way = []
    counts = []
    monkeypatch.setattr("deployments.dispatcher.plan_runner.MAX_UPLOAD_BYTES_IN_FLIGHT", files * len(picture()))
    assert Graph().run(make_plan(image={"picture": InputImage(picture())}), admit=admit) == "result of video"
    assert max(counts) == at_once


ACTOR_DIED, OWNER_DIED = ActorDiedError(), OwnerDiedError("0" * 56, None, "")
FAILURES = [
    (remote_error(InvalidMediaError("input_reference is damaged", field="image")), InvalidMediaError),
    (remote_error(InvalidMediaError("input_reference is damaged", field="image")).as_instanceof_cause(), InvalidMediaError),
    (remote_error(remote_error(ValueError("a bug"))), ValueError),
    (remote_error(StoreUnavailableError("the bucket is away")).as_instanceof_cause(), StoreUnavailableError),
    (ACTOR_DIED, ReplicaLostError),
    (remote_error(ACTOR_DIED), ReplicaLostError),
    (OWNER_DIED, ReplicaLostError),
    (RayActorError(preempted=True), NotReadyError),
    (BackPressureError(9, 8), NotReadyError),
    (RequestCancelledError("id"), CancelledError),
]


@pytest.mark.parametrize(("raised", "expected"), FAILURES, ids=lambda value: getattr(value, "__name__", type(value).__name__))
def test_a_stages_error_is_raised_unwrapped(raised, expected):
    async def act(order):
        if order.step == "draft":
            raise raised

    graph = Graph(act)
    with pytest.raises(expected) as caught:
        graph.run(make_plan())
    assert type(caught.value) is expected
    if expected is InvalidMediaError:
        assert (caught.value.message, caught.value.field) == ("input_reference is damaged", "image")


def test_kept_results_are_passed_on_and_no_step_before_them_runs():
    graph, plan = Graph(), make_plan()
    cached = {"draft": CachedStep("steps/t/d"), "prompt": CachedStep("steps/t/p")}
    graph.run(plan, cached=cached)
    assert list(graph.inputs) == ["doubled", "refined", "video"]
    assert graph.inputs["doubled"] == {"draft": cached["draft"]} and graph.inputs["refined"]["prompt"] is cached["prompt"]


def test_a_kept_output_needs_no_steps():
    plan = make_plan()
    assert steps_to_run(plan, cached=["video"]) == [] and [step.name for step in steps_to_run(plan, cached=[])] == [
        s.name for s in plan.steps
    ]
    assert [step.name for step in steps_to_run(plan, cached=["refined"])] == ["video"]
