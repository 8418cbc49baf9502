"""Dispatchers feed a batch: no line is lost or doubled, and other jobs keep their slots, their limits and their places."""

import asyncio
from itertools import count
from types import SimpleNamespace

import pytest
from sqlalchemy import event, func, select

from aiprod_client import Client, VideoSettings
from aiprod_components.errors import DatabaseUnavailableError, UnavailableError
from deployments.batches import fair_queue, feeder
from deployments.dispatcher import known_stages
from deployments.jobs import tables
from deployments.jobs.batches import BatchStore
from deployments.jobs.files import MONTH
from deployments.jobs.tenants import Tenant
from deployments.results.erasure import Eraser
from deployments.scheduling.job_priority import JobClass
from deployments.service import intake
from deployments.service.parsing.request_reader import RequestReader
from tests.support.deployments.batches.fixtures import SMALL, line, on_both_databases, pass_time, until
from tests.support.deployments.jobs.samples import delete


@pytest.mark.parametrize("database", ["postgresql", pytest.param("sqlite", marks=pytest.mark.slow)], indirect=True)
def test_no_line_is_lost_or_doubled_by_two_feeders_that_break_off_and_restart(world, monkeypatch):
    calls = count(1)

    def breaking(method):
        def call(*arguments, **options):
            result = method(*arguments, **options)
            if next(calls) in (3, 11, 12, 20, 30, 31):  # within a transaction, or after its commit
                raise DatabaseUnavailableError("the feeder died here")
            return result

        return call

    for name in ("take_line", "end_lines", "close"):
        monkeypatch.setattr(BatchStore, name, breaking(getattr(BatchStore, name)))
    prompts = [f"wait {number}" if number == 8 else f"ball {number}" for number in range(16)]
    batch = world.send([line(prompt, prompt) for prompt in prompts])
    for _ in range(2):
        world.start_dispatcher(lease_seconds=1)  # one may be stopped between a claim and its answer
    until(lambda: world.held)
    world.stop_dispatchers()
    world.is_holding = False
    for _ in range(2):
        world.start_dispatcher()
    batch, made, errors = world.ended(batch)
    assert ([each["custom_id"] for each in made], errors, batch.request_counts.completed) == (prompts, [], 16)
    assert [each["response"]["body"]["id"] for each in made] == [job.id for job in world.videos()]
    until(lambda: len(world.storage.artifacts.keys_under("files")) == 2)


@on_both_databases
def test_a_batch_takes_neither_slots_nor_the_queues_limits_from_other_jobs(make_world):
    world = make_world(queue={"max_queued": 1, "max_queued_of_all": 1, "max_running": 2})
    world.start_dispatcher(slots=2)
    world.send([line(str(number), f"wait {number}") for number in range(5000)])
    until(
        lambda: (
            world.held and len(world.videos()) >= feeder.MAX_QUEUED_PER_BATCH and sum(job.owner is not None for job in world.videos()) == 2
        )
    )
    with Client(world.server.url) as client:
        other = client.create("a ball", VideoSettings(**SMALL))
        assert other.queue_position in (1, None) and client.wait(other, timeout=60).status == "completed"
    assert len(world.videos()) <= feeder.MAX_QUEUED_PER_BATCH + 3, "the other lines stay in their file"
    assert {order.job.claim.id == other.id: order.job.priority.job_class is JobClass.BATCH for order in world.orders} == {
        True: False,
        False: True,
    }
    gauges = world.storage.gauges.read()
    assert (gauges.jobs, gauges.batch_lines, gauges.file_bytes) == ({}, 5000, next(iter(world.openai.files.list())).bytes)


def test_batch_jobs_take_only_their_share_of_a_stage_and_tenants_take_turns(make_world, monkeypatch):
    monkeypatch.setattr(known_stages, "_max_batch_calls", lambda place, survey: 2)
    world = make_world(keys=True)
    for tenant in ("ada", "eve"):
        world.send([line(str(number), f"wait {number}") for number in range(20)], world.client_of(world.api.key(tenant)))
    world.storage.tenants.put(Tenant("ada", max_running=0))
    world.storage.tenants.put(Tenant("eve", max_running=0))
    world.start_dispatcher(slots=4)
    until(lambda: len(world.videos("ada")) == len(world.videos("eve")) == feeder.MAX_QUEUED_PER_BATCH)
    with world.storage.database.write():
        for tenant in ("ada", "eve"):
            world.storage.tenants.put(Tenant(tenant))

    def prepared():
        return [sum(job.fingerprint is not None for job in world.videos(tenant)) for tenant in ("ada", "eve")]

    until(lambda: sum(prepared()) == 4 and len(world.held) >= 2)
    world.run(asyncio.sleep(0.1))
    assert (prepared(), len(world.held)) == ([2, 2], 2)


@on_both_databases
def test_lines_expire_with_their_window_and_a_deleted_video_fails_alone(world):
    world.start_dispatcher()
    batch = world.send([line(str(number), f"wait {number}") for number in range(20)], completion_window="1h")
    delete(world.storage.jobs, "local", until(lambda: world.videos()[5:])[0].id)
    until(lambda: world.openai.batches.retrieve(batch.id).request_counts.failed)
    pass_time(world, tables.batches, "deadline", 3600)
    batch, _, errors = world.ended(batch)
    assert (batch.status, batch.output_file_id, bool(batch.expired_at)) == ("expired", None, True)
    assert {each["custom_id"]: each["error"]["code"] for each in errors} == {str(n): "batch_expired" for n in range(20)} | {
        "5": "cancelled"
    }


def test_slow_media_hold_up_neither_other_tenants_nor_a_cancellation(make_world, monkeypatch):
    async def download(body, outgoing, count):
        if body.fields["prompt"] == "slow":
            asked.append(body)
            await asyncio.Event().wait()
        return body

    world, asked = make_world(keys=True), []
    monkeypatch.setattr(intake, "download_media", download)
    ada, eve = (world.client_of(world.api.key(name)) for name in ("ada", "eve"))
    slow = [world.send([line("a", "slow")], eve) for _ in range(fair_queue.MAX_CONCURRENT_BATCHES + 1)]
    world.start_dispatcher()
    until(lambda: asked)
    assert world.ended(world.send([line("a")], ada), ada)[0].request_counts.completed == 1
    assert {world.ended(eve.batches.cancel(batch.id), eve)[0].status for batch in reversed(slow)} == {"cancelled"}


def test_a_line_waits_for_a_model_that_cannot_be_served_now(world, monkeypatch):
    def plan(reader, body):
        if body.fields["prompt"] == "later" and next(tries) < 3:
            raise UnavailableError("model miniature cannot be served now")
        return usual(reader, body)

    usual, tries = RequestReader.plan, count()
    monkeypatch.setattr(RequestReader, "plan", plan)
    world.start_dispatcher()
    _, made, errors = world.ended(world.send([line("a"), "", line("b", "later"), line("c")]))
    assert ([(each["line"], each["custom_id"]) for each in made], errors, len(world.videos())) == ([(1, "a"), (3, "b"), (4, "c")], [], 3)


def test_a_batch_is_cancelled_while_no_stage_is_there(world, monkeypatch):
    monkeypatch.setattr(known_stages.KnownStages, "now", known_stages.StageAvailability())
    idle = world.start_dispatcher()._feeder
    until(lambda: not idle._is_live)
    assert world.ended(world.openai.batches.cancel(world.send([line("a")]).id))[0].status == "cancelled"


def test_the_times_of_waiting_leave_out_batches(world):
    dispatcher = world.start_dispatcher()
    world.ended(world.send([line("a")]))
    analytics = world.storage.ended.analyse(2)
    assert ([(each.waited.count, each.completed.count) for each in analytics.families], analytics.usage[0].jobs) == ([(0, 0)], 1)
    metrics = world.run(dispatcher.figures())
    assert "aiprod_gpu_seconds" in {metric.name for metric in metrics if metric.samples}
    observed = {metric.name for metric in metrics if any(sample.value for sample in metric.samples if not sample.name.endswith("_created"))}
    assert "aiprod_attempts" in observed and not observed & {"aiprod_stage_queued_seconds", "aiprod_job_seconds"}


def test_lines_beyond_the_whole_quota_fail_and_a_lost_file_fails_its_batch(make_world):
    world = make_world(queue={"max_cost_per_day": 1e-6})
    lost, dear = world.send([line("a")]), world.send([line("a")])
    world.storage.artifacts.delete(f"files/{lost.input_file_id}")
    world.start_dispatcher()
    lost, (error,) = world.ended(lost)[0], world.ended(dear)[2]
    assert (lost.status, lost.errors.data[0].code) == ("failed", "batch_failed")
    assert (error["response"]["status_code"], error["error"]["code"]) == (429, "quota_exceeded")


@on_both_databases
def test_old_files_and_batches_are_removed_but_not_the_file_that_a_batch_reads(world):
    storage = world.storage
    world.start_dispatcher()
    world.ended(world.send([line("a"), "no JSON"]))
    world.stop_dispatchers()
    live = world.send([line("b")])
    storage.leftovers.note(["files/file-without-a-row"])
    storage.artifacts.put("files/file-without-a-row", b"{}")
    pass_time(world, tables.files, "expires_at", MONTH + 1)
    pass_time(world, tables.batches, "ended_at", MONTH + 1)
    eraser = Eraser(storage)
    for _ in range(2):
        eraser.delete_orphans()
    with storage.database.read() as connection:
        assert connection.scalar(select(func.count()).select_from(tables.batch_lines)) == 0
    assert (list(world.openai.batches.list()), storage.artifacts.keys_under("files")) == ([live], [f"files/{live.input_file_id}"])


def test_an_idle_dispatcher_learns_of_batches_from_its_look_at_the_queue_alone(world):
    dispatcher, statements = world.start_dispatcher(), []
    world.ended(world.send([line("a")]))
    event.listen(dispatcher.storage.database.engine, "before_cursor_execute", lambda _, cursor, text, *rest: statements.append(text))

    def only_looks():
        asked = [text for text in statements if "batch" in text][-20:]
        return len(asked) == 20 and all("accounts" in text for text in asked)

    until(only_looks)


@pytest.mark.parametrize(
    ("replicas", "accepted", "dispatchers", "spare"), [(0, 4, 1, 1), (3, 1, 1, 3), (3, 4, 1, 6), (3, 4, 2, 3), (1, 5, 1, 2)]
)
def test_batches_get_half_of_the_calls_that_a_stage_accepts(replicas, accepted, dispatchers, spare):
    survey = known_stages.Survey(
        replicas={"wan.denoiser": replicas, "api.dispatcher": dispatchers}, max_ongoing_requests={"wan.denoiser": accepted}
    )
    assert known_stages._max_batch_calls("wan.denoiser", survey) == spare


@pytest.mark.parametrize("replicas", [1, 3])
def test_the_moderators_capacity_for_batches_follows_its_replicas(replicas):
    survey = known_stages.Survey(replicas={"api.moderator": replicas}, max_ongoing_requests={"api.moderator": 64})
    cluster = SimpleNamespace(survey=lambda: survey, is_draining=lambda: False)
    assert asyncio.run(known_stages.KnownStages({}, cluster).get()).max_batch_calls == {"api.moderator": 32 * replicas}
