"""A real dispatcher, database and folder on the stand-in for Serve, with stages that do what a test tells them."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request
from aiprod_components.stage_table import STAGES
from aiprod_components.values import Finding
from deployments.config.settings import ApiArgs
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.jobs.records import Job, NewJob
from deployments.jobs.work import task_graph_of, tasks_to_text
from deployments.messages.envelope import Envelope
from deployments.messages.orders import CachedStep, Order, Published, Report
from deployments.replica.result_cache import ResultCache
from deployments.storage.artifacts import file_key
from deployments.storage.stores import open_storage
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.api.databases import add_empty_database
from tests.support.receipts import receipt

FAMILY = make_family("miniature").without_audio()
RECORD = {"prompt": "a red ball", "num_frames": 5, "height": 64, "width": 64, "num_inference_steps": 4, "seed": 3}
FINDINGS = (Finding("cut", 0.25, "a hard cut at 0.25 s"),)
FILES = {"thumbnail": "image/webp", "spritesheet": "image/jpeg", "video": "video/mp4"}

Act = Callable[[Order, asyncio.Event], Awaitable[None]]


class Stages:
    """Stand-ins for the stages of a family: each answers a text, and reports as a long step does.

    `act` says what happens in them; `runs` are the steps that they ran.
    """

    def __init__(self, act: Act | None = None) -> None:
        self.act, self.runs = act, list[str]()
        self.cache = ResultCache()
        self.dispatcher: Dispatcher | None = None
        self.cluster = ServeStandIn()
        self.absent = self.cluster.absent  # stages without a node: calls to them wait
        self.late_by = 0.0  # seconds that the message of a step's end takes
        self._later: list[asyncio.Future[None]] = []
        self.failures: list[Exception] = []  # of the question for the fingerprint, one each time

    async def fingerprint(self, family: str) -> str:
        if self.failures:
            raise self.failures.pop(0)
        return "weights"

    async def run(self, order: Order, /, **inputs: Envelope | CachedStep) -> Envelope:
        """Answer a call. When cancelled, tell `act` to stop and wait for it, as a replica waits for its thread."""
        stop = asyncio.Event()
        work = asyncio.create_task(self._work(order.call.stage, order, inputs, stop))
        try:
            return await asyncio.shield(work)
        except asyncio.CancelledError:
            stop.set()
            await asyncio.gather(work, return_exceptions=True)
            raise

    async def _work(self, stage: str, order: Order, inputs: dict[str, Any], stop: asyncio.Event) -> Envelope:
        assert order.job is not None
        for source in inputs.values():
            await asyncio.to_thread(self.cache.fetch, source, order.job)
        self.runs.append(order.step)
        await self._report(Report(order.job, order.step, stage))
        if self.act is not None:
            await self.act(order, stop)
        return await self.end(stage, order)

    async def end(self, stage: str, order: Order) -> Envelope:
        """Keep or publish the result of a step, and report it."""
        job = order.job
        assert job is not None
        value, published = "a text", None
        made = receipt(order.step, stage, run_seconds=0.1, attempt=job.claim.attempt, text=value)
        if job.publish is not None:
            store = self.cache.store(job.artifacts)
            for name in FILES:
                await asyncio.to_thread(store.put, file_key(job.publish.prefix, name), name.encode())
            published = Published(job.publish.prefix, {name: (kind, len(name)) for name, kind in FILES.items()}, "frames", FINDINGS)
        sealed = Envelope.of(published or value, receipts=(made,))
        kept = 0 if published else await asyncio.wrap_future(self.cache.keep(sealed, job))
        report = Report(job, order.step, stage, receipt=made, kept_bytes=kept, published=published)
        if self.late_by:
            self._later.append(asyncio.ensure_future(self._report_late(report)))
        else:
            await self._report(report)
        return sealed

    async def _report(self, report: Report) -> None:
        assert self.dispatcher is not None
        await self.dispatcher.report(report)

    async def _report_late(self, report: Report) -> None:
        await asyncio.sleep(self.late_by)
        await self._report(report)


@asynccontextmanager
async def working(args: ApiArgs, stages: Stages, monkeypatch: pytest.MonkeyPatch, **config: Any) -> AsyncIterator[Dispatcher]:
    """A dispatcher that works on the jobs of these arguments."""
    monkeypatch.setattr(
        "aiprod_components.architectures.aiprod.sizes._with_audio", lambda family: family
    )  # steps are a chain, as in `FAMILY`
    cluster = stages.cluster
    loop = asyncio.get_running_loop()
    cluster.deployments.clear()  # those of an earlier dispatcher may belong to another event loop
    for family in args.families:
        for stage in STAGES:
            cluster.deployment(family.name, stage, ongoing=1000).start(stages, loop)
    if args.database is None:
        add_empty_database(args.folder)
    dispatcher = stages.dispatcher = Dispatcher(args, cluster=cluster)
    await dispatcher.reconfigure({"slots": 2, "lease_seconds": 15, **config})
    try:
        yield dispatcher
    finally:
        await dispatcher.__del__()


def new_job(
    number: int, *, traceparent: str | None = None, webhook_url: str | None = None, with_work: bool = False, **fields: Any
) -> NewJob:
    request = parse_request({**RECORD, **fields}, family=FAMILY)
    record, _ = dump_request(request)
    known: dict[str, Any] = {
        "traceparent": traceparent,
        "webhook_url": webhook_url,
        "work": tasks_to_text(task_graph_of(request.plan(FAMILY))) if with_work else None,
    }
    return NewJob(f"video_{number:032x}", "a", "miniature", request.pipeline, record, {}, 1.0, 0, **known)


def abandon(args: ApiArgs, number: int, **known: Any) -> str:
    """Return the id of a new job that a dispatcher has claimed, which is never heard of again."""
    add_empty_database(args.folder)
    jobs = open_storage(args).jobs
    jobs.create(new_job(number, **known))
    job = jobs.claim("gone", 0.0, ["miniature"])
    assert job is not None
    return job.id


def ask(dispatcher: Dispatcher, number: int, **known: Any) -> str:
    """A job's id, once it waits."""
    return dispatcher.storage.jobs.create(new_job(number, **known))[0].id


async def ended(dispatcher: Dispatcher, video_id: str, *, seconds: float = 40) -> Job:
    """The job once it is over."""
    for _ in range(int(seconds * 20)):
        job = await asyncio.to_thread(dispatcher.storage.jobs.get, video_id)
        if job is not None and job.completed_at is not None:
            return job
        await asyncio.sleep(0.05)
    raise TimeoutError(f"{video_id} is not over after {seconds} s")
