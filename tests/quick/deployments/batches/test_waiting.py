"""A batch waits for what can pass, says why, and neither plans nor fetches again meanwhile."""

import time
from contextlib import AsyncExitStack

import pytest

from aiprod_components import errors
from deployments.batches import pauses
from deployments.dispatcher.clock_watch import ClockWatch
from deployments.failures import FAILURES, Failure
from deployments.jobs import tables
from deployments.jobs.store import JobStore
from deployments.jobs.tenants import Tenant
from deployments.service.parsing.request_reader import RequestReader
from deployments.storage.stores import Storage
from tests.support.bodies import picture
from tests.support.deployments.batches.fixtures import SMALL, line, on_both_databases, pass_time, until
from tests.support.deployments.listening import saying, serving

YEAR = 365 * 86_400
PICTURE = saying(picture())
BUSY = saying(status="503 Busy")


@pytest.fixture
def world(make_world, monkeypatch):
    monkeypatch.setattr(pauses, "MEDIA_PAUSE", 600)
    return make_world(outgoing={"enabled": True, "allow_networks": ["127.0.0.0/8"]})


@pytest.fixture
def host(world):
    """A host of media. Its `replies` are given in order, and the last one from then on."""

    async def reply(writer):
        await (server.replies.pop(0) if len(server.replies) > 1 else server.replies[0])(writer)

    stack = AsyncExitStack()
    server = world.run(stack.enter_async_context(serving(reply)))
    server.line = lambda name: line(name, input_reference={"image_url": f"http://127.0.0.1:{server.port}/{name}"})
    yield server
    world.run(stack.aclose())


def record_calls(monkeypatch, owner, name):
    calls = []
    usual = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(arguments) or usual(*arguments))
    return calls


def waiting(world, batch, *, completed):
    """Return the batch's obstacle, once it has one and so many videos."""

    def look():
        now = world.openai.batches.retrieve(batch.id)
        return now.request_counts.completed == completed and now.obstacle

    return until(look)


def codes(results):
    return {each["custom_id"]: each["error"]["code"] for each in results}


@on_both_databases
def test_a_batch_waits_for_the_next_days_quota_but_not_for_a_line_beyond_all_of_it(world, monkeypatch):
    video = world.openai.post("/videos", body={"prompt": "a red ball", **SMALL}, cast_to=object)
    world.storage.tenants.put(Tenant("local", max_cost_per_day=2.5 * video["cost"]))
    plans = record_calls(monkeypatch, RequestReader, "plan")
    looks = record_calls(monkeypatch, JobStore, "check_quota")
    world.start_dispatcher()
    batch = world.send([line("dear", num_frames=33), *map(line, "abc")], completion_window="168h")
    assert waiting(world, batch, completed=1)["code"] == "quota_exceeded"
    until(lambda: len(looks) >= 3)
    assert len(plans) == 3
    pass_time(world, tables.spending, "hour", 24)
    batch, made, refused = world.ended(batch)
    assert (len(made), codes(refused), batch.obstacle) == (3, {"dear": "quota_exceeded"}, None)


def test_a_batch_plans_nothing_on_a_full_disk_and_says_so_when_it_expires(world, monkeypatch):
    def refuse(storage):
        raise errors.StorageFullError("7 bytes are free")

    batch = world.send([line("a")], completion_window="1h")
    monkeypatch.setattr(Storage, "check_space", refuse)
    plans = record_calls(monkeypatch, RequestReader, "plan")
    world.start_dispatcher()
    waiting(world, batch, completed=0)
    pass_time(world, tables.batches, "deadline", 3600)
    batch, _, (result,) = world.ended(batch)
    assert (batch.status, batch.obstacle["code"], plans) == ("expired", "storage_full", [])
    assert "7 bytes" in result["error"]["message"]


def test_no_batch_expires_while_the_clock_has_jumped_ahead(world):
    ClockWatch(world.storage.database, lambda: time.time() - YEAR).is_ahead()  # the reading before the jump
    batch = world.send([line("a")])
    pass_time(world, tables.batches, "deadline", YEAR)
    world.start_dispatcher()
    assert world.ended(batch)[0].status == "completed"


def test_a_step_back_of_the_clock_does_not_prolong_the_pause_of_a_host(world, host, monkeypatch):
    host.replies = [saying(status="429 Slow Down"), PICTURE]
    monkeypatch.setattr(pauses, "media_pause", lambda *_: YEAR)  # as the pause seems after the step
    world.start_dispatcher()
    assert world.ended(world.send([host.line("a")]))[0].request_counts.completed == 1


def test_no_transient_error_fails_a_line(world, monkeypatch):
    def plan(reader, body):
        if not kinds:
            return usual(reader, body)
        error = kinds.pop()("not now")
        error.retry_after = 0
        raise error

    kinds = [kind for kind, failure in FAILURES.items() if failure is not Failure.PERMANENT]
    usual = RequestReader.plan
    monkeypatch.setattr(RequestReader, "plan", plan)
    monkeypatch.setattr(pauses, "BATCH_PAUSE", 0)
    monkeypatch.setattr(pauses, "MEDIA_PAUSE", 0)
    world.start_dispatcher()
    assert world.ended(world.send([line("a")]))[0].request_counts.completed == 1


@on_both_databases
def test_a_line_whose_url_fails_holds_up_no_other_and_survives_a_restart(world, host):
    host.replies = [BUSY, saying(status="404 Not Found"), PICTURE]
    world.start_dispatcher()
    batch = world.send(["", host.line("late"), host.line("gone"), line("late"), line("plain")])
    obstacle = waiting(world, batch, completed=1)
    assert (obstacle["code"], obstacle["param"], obstacle["line"]) == ("media_unavailable", "input_reference.image_url", 2)
    world.stop_dispatchers()
    pass_time(world, tables.batch_lines, "retry_at", 600)
    world.start_dispatcher()
    _, made, refused = world.ended(batch)
    assert [each["line"] for each in made] == [2, 5]
    assert [each["error"]["param"] for each in refused] == ["input_reference.image_url", "custom_id"]
    assert len(host.heads) == 3


@on_both_databases
@pytest.mark.parametrize(("status", "asked"), [("429 Slow Down", 1), ("503 Busy", pauses.HOST_DOWN_FAILURES)])
def test_a_host_that_limits_its_rate_or_is_down_is_not_asked_for_every_line(world, host, monkeypatch, status, asked):
    monkeypatch.setattr(pauses, "MEDIA_PAUSE", 0)
    host.replies = [saying(status=status, headers="retry-after: 7200\r\n")]
    world.start_dispatcher()
    batch = world.send([*map(host.line, "abcdefghij"), line("plain")], completion_window="1h")
    waiting(world, batch, completed=1)
    pass_time(world, tables.batches, "deadline", 3600)
    batch, _, expired = world.ended(batch)
    assert (len(host.heads), batch.obstacle["code"]) == (asked, "media_unavailable")
    assert codes(expired) == dict.fromkeys("abcdefghij", "batch_expired")
    assert all(status[:3] in each["error"]["message"] for each in expired)


def test_a_url_that_always_pauses_its_host_lets_the_hosts_other_lines_pass(world, host, monkeypatch):
    async def reply(writer):
        await (saying(status="429 Slow Down") if "/dead" in host.heads[-1] else PICTURE)(writer)

    monkeypatch.setattr(pauses, "MEDIA_PAUSE", 0.1)
    host.replies = [reply]
    world.start_dispatcher()
    batch = world.send([host.line("dead"), host.line("good")])
    waiting(world, batch, completed=1)
    assert codes(world.ended(world.openai.batches.cancel(batch.id))[2]) == {"dead": "batch_cancelled"}
