"""Commands find jobs and keys by short ids, and say what they have not found or not changed."""

import asyncio
import json
from contextlib import aclosing
from types import SimpleNamespace

import pytest

from aiprod.cli.serving import operator
from aiprod_client import AiprodClientError, Client, JobFilter
from deployments.jobs.tenants import Tenant
from deployments.service import watcher
from tests.support.commands import aiprod, refused
from tests.support.deployments.operating.fixtures import postgresql_is_slow
from tests.support.served import Server
from tests.support.wording import mentions

pytestmark = postgresql_is_slow


@pytest.fixture(scope="module")
def server(keyed_api):
    running = Server(keyed_api)
    running.start()
    yield running
    running.stop()


@pytest.fixture
def run(site, server, monkeypatch):
    """Runs a command with the operator's key."""
    monkeypatch.setenv("AIPROD_API_KEY", site.secret)
    return lambda command: aiprod(*command.split(), "--server", server.url)


def test_the_list_of_jobs_takes_the_beginning_of_an_id(site):
    job = site.queued()
    site.queued()
    for typed in (job, job[:20], job[6:20].upper(), f" {job[:20]}…"):
        assert site.listed(id=typed) == {job}
    assert site.listed(id="%") == site.listed(id=job[-12:]) == set()
    assert site.operator.post("/v1/operator/cancel", json={"id": "video_"}).status_code == 400


def test_short_ids_find_any_tenants_job_and_key(site, run):
    _, key = site.storage.keys.create("ada", "", ["write"], None)
    of_key, short, last = site.queued(key_id=key.id), site.queued("bob"), site.queued("bob")
    for command in ("operator show", "jobs show"):
        assert json.loads(run(f"{command} {short[:16]} --json").stdout)["id"] == short
    assert [job["id"] for job in json.loads(run(f"operator jobs --after {short[:16]} --json").stdout)["data"]] == [of_key]
    for words, expected in (("last", last), (short[:16], short), (f"--key {key.id[:14]}", of_key)):
        assert json.loads(run(f"operator cancel {words} --json").stdout)["ids"] == [expected]


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("operator cancel --tenant Ada", "no tenant 'Ada' ... did you mean ada?"),
        ("usage --tenant Ada --csv", "no tenant 'Ada'"),
        ("operator jobs --key key_0x --user Anna", "no key 'key_0x' ... no end user 'Anna' ... anna?"),
        ("operator cancel --tenant ops --user anna", "tenant 'ops' has no end user 'anna'"),
        ("operator retry --error worker-lost", "no error code 'worker-lost'"),
        ("operator cancel --model miniatur", "no model 'miniatur' ... miniature"),
        ("operator cancel video_x --tenant ada", "no job's id begins with 'video_x'"),
    ],
)
def test_an_unknown_name_is_bad_input_and_changes_nothing(site, run, command, said):
    job = site.queued(end_user="anna")
    assert mentions(refused(run(command), code=2), said)
    assert site.jobs.get(job).status == "queued"


@pytest.mark.parametrize(
    ("command", "end"),
    [
        (f"jobs show video_{'0' * 32}", "'; `aiprod jobs list` shows those there are"),
        (f"batches cancel batch_{'0' * 32}", "'; `aiprod batches list` shows those there are"),
        ("operator cancel", "no filter is given; name jobs by their ids, --tenant, --model or the like, or add --all"),
        ("generate ball --set zzz=1", "zzz is not a field of this pipeline; `aiprod models --json` lists the fields"),
    ],
)
def test_the_way_out_is_a_command_where_that_of_the_api_is_a_route(site, run, monkeypatch, command, end):
    secret, _ = site.storage.keys.create("ops", "", ["operator", "write"], None)
    monkeypatch.setenv("AIPROD_API_KEY", secret)
    assert refused(run(command), code=2).endswith(end)


def test_a_missing_key_is_asked_for_by_its_variable(run, monkeypatch):
    monkeypatch.delenv("AIPROD_API_KEY")
    assert refused(run("jobs list"), code=1).startswith("an API key is required; set AIPROD_API_KEY to one")


def test_known_names_without_jobs_are_no_error_and_routes_take_unknown_ones(site, run):
    assert run("operator retry --tenant ops --model miniature --error worker_lost").stdout == "0 jobs retried\n"
    assert site.act("cancel", tenant="nobody") == {"jobs": 0, "batches": 0, "ids": [], "next_after": None}


def test_an_unknown_name_comes_with_the_one_that_looks_alike(site):
    site.queued("ada", end_user="anna")
    ada = site.client_of("ada")
    assert [ada.get("/v1/names", params={"user": user}).json().get("suggestion") for user in ("Anna", "berta")] == ["anna", None]


def test_a_tenant_learns_no_name_of_another(site):
    site.queued("bob", end_user="anna")
    ada = site.client_of("ada")
    queries = ({"user": "anna"}, {"key": site.key.id}, {"tenant": "bob"}, {"tenant": "nobody"}, {"key": site.secret})
    answers = [ada.get("/v1/names", params=query) for query in queries]
    assert [answer.status_code for answer in answers] == [404, 404, 403, 403, 400]
    assert site.secret not in answers[-1].text


@pytest.mark.parametrize("dry_run", ["", "--dry-run"])
def test_each_job_that_is_not_changed_is_named_with_its_reason(site, run, dry_run):
    failed, of_bob, expired = site.failed(), site.failed("bob"), site.failed()
    site.jobs.expire([expired])
    queued, gone = site.queued(), f"video_{'0' * 32}"
    result = run(f"operator retry --tenant ada {failed} {of_bob} {expired} {queued} {gone} {dry_run}")
    assert result.exit_code == 2 and result.stdout.startswith("1 job ")
    reasons = (f"{of_bob} ... filters", f"{expired} ... expired", f"{queued} ... is queued", gone)
    assert all(mentions(said, reason) for said, reason in zip(result.stderr.splitlines(), reasons, strict=True))
    assert mentions(refused(run(f"operator cancel {of_bob}"), code=1), "ended as failed")


def test_a_tenant_s_command_goes_on_after_an_id_that_is_refused(site, run, monkeypatch):
    monkeypatch.setenv("AIPROD_API_KEY", site.api.key("ada"))
    failed, queued = site.failed(), site.queued()
    result = run(f"jobs cancel video_x {failed} last")
    assert result.exit_code == 2
    assert mentions(result.output.replace("\n", " "), f"no video 'video_x' ... {failed} is failed ... {queued} is cancelled")


def test_a_batch_is_cancelled_by_a_short_id(site, run, server, monkeypatch):
    monkeypatch.setenv("AIPROD_API_KEY", site.api.key("ada"))
    with Client(server.url) as client:
        file = client.upload_requests([("1", {"prompt": "a ball"})])
        older, newer = (client.create_batch(file).id for _ in range(2))
    for typed, batch in ((older[:16], older), ("last", newer)):
        assert run(f"batches cancel {typed}").stdout == f"{batch} is cancelling\n"


def test_a_pause_and_a_held_tenant_are_said(site, run, monkeypatch):
    held, free = site.queued(deadline=2e9), site.queued("bob")
    site.storage.tenants.put(Tenant("ada", max_running=0))
    assert mentions(run("operator status").stdout.replace("\n", " "), "except those of held tenants ... : ada")
    assert [site.get(f"operator/jobs/{job}")["queue_hold"] for job in (held, free)] == ["tenant_held", None]
    site.act("pause")
    monkeypatch.setenv("AIPROD_API_KEY", site.api.key("bob"))
    assert f"{free}: queued; the server is paused" in run("jobs watch last --timeout 0.5").stderr


def test_a_batch_says_that_it_waits_for_an_operator(site, run, server, monkeypatch):
    monkeypatch.setenv("AIPROD_API_KEY", site.api.key("ada"))
    with Client(server.url) as client:
        batch = client.create_batch(client.upload_requests([("1", {"prompt": "a ball"})]))
        site.storage.tenants.put(Tenant("ada", max_running=0))
        assert client.retrieve_batch(batch).record["obstacle"]["code"] == "tenant_held"
        site.act("pause")
        assert "held up by paused" in run("batches list").stdout
        client.cancel_batch(batch)
        assert client.retrieve_batch(batch).record["obstacle"] is None


def test_usage_refuses_a_filter_that_it_would_ignore(server):
    with Client(server.url) as client, pytest.raises(AiprodClientError, match="by status"):
        client.usage(JobFilter(status="failed"))


def test_who_watches_a_job_learns_of_a_pause_and_of_its_end(site, monkeypatch):
    monkeypatch.setattr(watcher, "POLL_SECONDS", 0.01)
    job, service = site.queued(), site.api.service

    async def watch():
        caller = await service.authenticate(site.api.key("ada"), scope="read")
        async with asyncio.timeout(60), aclosing(service.watch(job, caller=caller, previews=False)) as events:
            for hold in ("paused", None):
                await service.operator.set_paused(hold is not None, caller=caller)
                while (await anext(events)).data["queue_hold"] != hold:
                    pass

    asyncio.run(watch())


def test_a_job_that_arrives_while_the_question_is_open_is_not_cancelled(site, run, monkeypatch):
    def answer_late(question, **_):
        site.queued()
        return True

    monkeypatch.setattr(operator, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True)))
    monkeypatch.setattr(operator.typer, "confirm", answer_late)
    shown = site.queued()
    assert run("operator cancel --tenant ada").stdout == "1 job cancelled\n"
    assert site.listed(status="cancelled") == {shown}
