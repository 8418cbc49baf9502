"""An operator lists, cancels and retries the jobs of all tenants, and pauses their queue."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from sqlalchemy import func, select, update

from aiprod_components.errors import DatabaseUnavailableError, QueueFullError
from deployments.config.settings import DispatcherConfig
from deployments.dispatcher.known_stages import StageAvailability
from deployments.dispatcher.stranded import StrandedJobs
from deployments.jobs import bulk
from deployments.jobs.audit_log import AuditLog
from deployments.jobs.records import Claim
from deployments.jobs.tables import operator_acts, spending
from deployments.jobs.tenants import Tenant
from deployments.scheduling.job_priority import JobClass
from tests.support.deployments.api.asking import SMALL, eventually
from tests.support.deployments.jobs.samples import at_once, claim, pass_time


def spent(site):
    with site.storage.database.read() as connection:
        return connection.scalar(select(func.sum(spending.c.cost)))


def test_only_the_new_scope_shows_and_cancels_another_tenants_job(site):
    video = site.client_of("ada").post("/v1/videos", json={**SMALL, "user": "u1"}).json()["id"]
    path = f"/v1/videos/{video}"
    admin = site.client_of("ops", "read", "write", "admin", "metrics")
    assert (admin.get(path).status_code, admin.post(f"{path}/cancel").status_code) == (404, 404)
    assert admin.get(f"/v1/operator/jobs/{video}").status_code == 403

    shown = site.get(f"operator/jobs/{video}")
    (key,) = site.storage.keys.list("ada")
    assert (shown["tenant"], shown["key"], shown["user"]) == ("ada", key.id, "u1")
    operator = site.client_of("ops", "write", "operator")
    assert operator.get(path).json()["prompt"] == SMALL["prompt"]
    assert operator.post(f"{path}/cancel").json()["status"] == "cancelled"
    assert [act["changed"] for act in site.get("operator/log", action="cancel")["data"]] == [[video]]


def test_an_operator_neither_gets_nor_deletes_another_tenants_video(site):
    path = f"/v1/videos/{site.queued()}"
    site.api.finish(site.api.claim())
    operator = site.client_of("ops", "write", "operator")
    answers = [
        *(operator.get(f"{path}/{route}") for route in ("content", "stream", "events")),
        operator.post(f"{path}/remix", json={"prompt": "a blue ball"}),
        operator.post(f"{path}/links"),
        operator.delete(path),
    ]
    assert {answer.status_code for answer in answers} == {404}
    assert operator.post(f"{path}/cancel").status_code == 409


def test_jobs_are_found_by_each_filter_and_counted(site):
    old = site.failed("ada", message="any text: \0 \\u")
    pass_time(site.storage.database, old, 7200, "created_at", "completed_at")
    refused = site.failed("bob", "moderation_blocked", family="removed")
    running = site.queued("bob", key_id="key_1")
    site.api.claim()
    waiting = site.queued("ada", end_user="u1")
    for filters, expected in (
        ({}, {old, refused, running, waiting}),
        ({"tenant": "ada"}, {old, waiting}),
        ({"tenant": "ada", "status": "failed"}, {old}),
        ({"model": "removed"}, {refused}),
        ({"status": "queued"}, {waiting}),
        ({"status": "in_progress"}, {running}),
        ({"error": "worker_lost"}, {old}),
        ({"key": "key_1"}, {running}),
        ({"user": "u1"}, {waiting}),
        ({"since": "1h"}, {refused, running, waiting}),
        ({"until": "1h"}, {old}),
    ):
        assert site.listed(**filters) == expected, filters
    status = site.get("operator/status")
    assert [list(row.values()) for row in status["tenants"]] == [["ada", 1, 0], ["bob", 0, 1]]
    assert status["failures"] == [
        {"model": "miniature", "error": "worker_lost", "jobs": 1},
        {"model": "removed", "error": "moderation_blocked", "jobs": 1},
    ]


@pytest.mark.parametrize("limit", [1, 2, 3, 4])
def test_the_pages_of_a_period_go_on_to_the_jobs_that_were_created_before_it(site, limit):
    ids = [site.failed() for _ in range(5)]
    for job in ids[:3]:
        pass_time(site.storage.database, job, 7200, "created_at")
    pass_time(site.storage.database, ids[1], 7200, "completed_at")
    pages = [site.get("operator/jobs", since="1h", limit=limit)]
    while pages[-1]["has_more"]:
        pages.append(site.get("operator/jobs", since="1h", limit=limit, after=pages[-1]["last_id"]))
    expected = [ids[4], ids[3], ids[2], ids[0]]
    assert [[job["id"] for job in page["data"]] for page in pages] == [expected[start : start + limit] for start in range(0, 4, limit)]


def test_a_prefix_of_an_id_finds_only_the_callers_own_videos(site):
    own = site.queued(id=f"video_12ab{'0' * 28}")
    site.queued(id=f"video_12ac{'0' * 28}")
    site.queued("bob", id=f"video_12ab{'1' * 28}")
    ada = site.client_of("ada")
    for prefix, expected in (("12AB", [own]), ("video_12ab", [own]), (own, [own]), ("12ab1", []), ("1_ab", []), ("%", []), ("\0", [])):
        assert [video["id"] for video in ada.get("/v1/videos", params={"id": prefix}).json()["data"]] == expected, prefix
    assert ada.get("/v1/videos", params={"id": "video_"}).json()["error"]["param"] == "id"


def test_a_selection_that_is_unclear_changes_nothing(site):
    waiting = site.queued()
    for action, body, field in (
        ("cancel", {}, "all"),
        ("cancel", {"tenant": None}, "all"),
        ("cancel", {"tenant": "", "status": "queued"}, "tenant"),
        ("cancel", {"tennant": "bob", "status": "queued"}, "tennant"),
        ("cancel", {"ids": [], "all": True}, "ids"),
        ("cancel", {"status": "failed"}, "status"),
        ("cancel", {"error": "worker_lost"}, "error"),
        ("cancel", {"model": "miniature/destilled"}, "model"),
        ("cancel", {"key": site.secret}, "key"),
        ("retry", {"status": "completed"}, "status"),
        ("retry", {"since": "yesterday"}, "since"),
        ("pause", {"tenant": "bob"}, "tenant"),
    ):
        answer = site.operator.post(f"/v1/operator/{action}", json=body)
        assert (answer.status_code, answer.json()["error"]["param"]) == (400, field), body
    assert site.act("cancel", all=True, dry_run=True)["jobs"] == 1
    assert site.get("operator/log")["data"] == []
    assert claim(site.jobs).id == waiting


def test_cancelling_stops_running_jobs_refunds_waiting_ones_and_sends_webhooks(site):
    running = site.queued(cost=1.0)
    site.api.claim()
    waiting = site.queued(cost=10.0, webhook_url="https://ada.example")
    other = site.queued("bob", cost=100.0)
    assert set(site.act("cancel", tenant="ada")["ids"]) == {running, waiting}
    assert site.api.cancelled[-1] == running
    assert (site.listed(status="queued"), spent(site)) == ({other}, 101.0)
    (event,) = site.storage.outbox.claim_deliveries(10, 60)
    assert event.payload["type"] == "video.cancelled"


def test_all_work_of_a_revoked_key_is_cancelled_with_its_batches(site):
    line = json.dumps({"custom_id": "1", "body": SMALL})
    made = {}
    for name in ("leaked", "good"):
        secret, key = site.storage.keys.create("ada", name, ["read", "write"], None)
        client = site.api.client(secret)
        file = client.post("/v1/files", data={"purpose": "batch"}, files={"file": line}).json()
        asked = {"input_file_id": file["id"], "endpoint": "/v1/videos", "completion_window": "24h"}
        answers = client.post("/v1/batches", json=asked), client.post("/v1/videos", json=SMALL)
        made[key.id] = [answer.json()["id"] for answer in answers]
    leaked, good = made
    site.storage.keys.revoke(leaked)
    secret, _ = site.storage.keys.create("ops", "second", ["operator"], None)
    unknown = {"key": good, "after": "video_unknown"}
    refused = site.api.client(secret).post("/v1/operator/cancel", json=unknown)
    assert (refused.status_code, refused.json()["error"]["param"]) == (404, "after")
    assert site.act("cancel", key=leaked)["ids"] == made[leaked]
    assert site.act("cancel", model="miniature")["ids"] == made[good][1:]
    statuses = [site.storage.batches.get("ada", batch).status for batch, _ in made.values()]
    assert statuses == ["cancelling", "in_progress"]


@pytest.mark.parametrize("keyed_api", ["postgresql"], indirect=True)  # SQLite locks no rows
def test_a_locked_job_holds_up_no_other_and_is_cancelled_too(site):
    locked = site.queued()
    held = Claim.of(site.api.claim())
    free = site.queued()
    with ThreadPoolExecutor(1) as thread, site.storage.database.write():
        site.jobs.heartbeat([held], 60)
        answer = thread.submit(site.act, "cancel", tenant="ada")
        eventually(lambda: site.jobs.get(free).status == "cancelled")
    assert answer.result()["ids"] == [free, locked]


def test_a_retried_job_keeps_its_id_and_gets_new_attempts(site):
    video = site.queued(webhook_url="https://ada.example")
    first = Claim.of(claim(site.jobs))
    site.jobs.retry(first, {"code": "worker_lost", "message": "it is gone"}, 1, 0)
    assert site.act("retry", error="worker_lost")["ids"] == [video]
    shown = site.client_of("ada").get(f"/v1/videos/{video}").json()
    assert (shown["status"], shown["error"], shown["expires_at"]) == ("queued", None, None)
    second = site.api.claim()
    assert second.workers_lost == 0
    assert not site.jobs.is_held(first)
    site.api.finish(second)
    events = site.storage.outbox.claim_deliveries(10, 60)
    assert {event.payload["type"] for event in events} == {"video.failed", "video.completed"}


def test_cancelled_or_refused_jobs_are_retried_only_by_name_and_some_never(site):
    refused = site.failed(code="moderation_blocked")
    expired = site.failed()
    site.jobs.expire([expired])
    cancelled = site.queued()
    of_batch = site.queued(deadline=2e9)
    site.act("cancel", all=True)
    assert site.act("retry", all=True)["ids"] == []
    assert site.act("retry", ids=[expired, of_batch])["ids"] == []
    assert site.act("retry", status="cancelled")["ids"] == [cancelled]
    assert site.act("retry", error="moderation_blocked")["ids"] == [refused]


def test_retried_jobs_count_towards_quota_and_queue_again(site):
    site.storage.tenants.put(Tenant("ada", max_queued=2))
    site.queued()
    site.queued()
    site.act("cancel", all=True)
    site.queued()
    assert site.act("retry", status="cancelled")["jobs"] == 2
    assert spent(site) == 3.0
    with pytest.raises(QueueFullError):
        site.queued()


def test_operators_who_retry_at_once_retry_each_job_once(site):
    failed = [site.failed(tenant) for tenant in ("ada", "bob") * 2]
    answers = at_once(lambda _: site.act("retry", all=True)["ids"])
    assert sorted(job for ids in answers for job in ids) == sorted(failed)


def test_a_pass_ends_although_its_jobs_fail_again(site, monkeypatch):
    monkeypatch.setattr(bulk, "JOBS_PER_PAGE", 1)
    older = site.failed()
    newer = site.failed()
    first = site.act("retry", all=True)
    site.jobs.fail(Claim.of(claim(site.jobs)), {"code": "internal", "message": ""}, [])
    last = site.act("retry", all=True, after=first["next_after"])
    assert (first["ids"], last["ids"], last["next_after"]) == ([newer], [older], None)


def test_a_job_that_is_retried_while_its_tenant_deletes_it_is_gone(site, monkeypatch):
    video = site.failed()

    def retry_first(ids):
        monkeypatch.undo()
        assert site.jobs.requeue_ended(ids)
        site.jobs.expire(ids)

    monkeypatch.setattr(site.jobs, "expire", retry_first)
    assert site.client_of("ada").delete(f"/v1/videos/{video}").is_success
    assert site.jobs.get(video) is None


def test_a_paused_queue_takes_jobs_and_starts_neither_them_nor_replicas(site):
    site.queued("bob")
    slots = {JobClass.INTERACTIVE: {"miniature": 1}}
    (chosen_before,) = site.jobs.poll_queue(slots, frozenset()).turns
    assert site.act("pause")["paused"] and site.act("pause")["paused"]
    assert site.client_of("ada").post("/v1/videos", json=SMALL).is_success
    assert site.jobs.poll_queue(slots, frozenset()).turns == []
    assert site.jobs.claim_turn(chosen_before, "one", 60, frozenset()) == []
    assert site.storage.live.read() == ([], [])
    assert not site.operator.delete("/v1/operator/pause").json()["paused"]
    assert site.storage.live.read()[0] and claim(site.jobs)


def test_a_removed_models_job_outlasts_a_pause_and_can_be_retried_afterwards(site):
    video = site.queued(family="removed")
    pass_time(site.storage.database, video, 60, "created_at")
    watch = StrandedJobs(site.storage, configured=["miniature"])
    config = DispatcherConfig(unserved_hours=1e-12)

    def failed():
        return [job.id for _ in range(2) for job in watch.fail_overdue(StageAvailability(), config)]

    site.act("pause")
    assert failed() == []
    site.operator.delete("/v1/operator/pause")
    assert failed() == site.act("retry", model="removed")["ids"] == [video]


def test_each_act_is_logged_with_its_key_until_it_is_old(site):
    video = site.failed()
    for _ in range(2):
        site.listed(tenant="ada")
        site.get(f"operator/jobs/{video}")
    site.act("retry", model="miniature")
    site.act("cancel", tenant="ada")
    for switch in ("pause", "drain"):
        site.act(switch)
        site.operator.delete(f"/v1/operator/{switch}")
    page = site.get("operator/log", limit=5)
    acts = page["data"] + site.get("operator/log", after=page["last_id"])["data"]
    assert [(act["key"], act["key_name"]) for act in acts] == [(site.key.id, "maria")] * 8
    assert {act["action"]: (act["selection"], act["changed"]) for act in acts} == {
        "list": ({"tenant": "ada"}, []),
        "show": ({"ids": [video]}, []),
        "retry": ({"model": "miniature"}, [video]),
        "cancel": ({"tenant": "ada"}, [video]),
        **{action: ({}, []) for action in ("pause", "resume", "drain", "undrain")},
    }
    with site.storage.database.write() as connection:
        older = update(operator_acts).where(operator_acts.c.action != "retry")
        connection.execute(older.values(created_at=operator_acts.c.created_at - 2 * 86_400))
    site.storage.audit_log.purge(kept_days=1)
    assert [act["action"] for act in site.get("operator/log")["data"]] == ["retry"]


def test_a_change_that_cannot_be_logged_is_not_made(site, monkeypatch):
    def refuse(*arguments):
        raise DatabaseUnavailableError("it is away")

    video = site.queued()
    monkeypatch.setattr(AuditLog, "record_changed_ids", refuse)
    assert site.operator.post("/v1/operator/cancel", json={"all": True}).status_code == 503
    assert site.jobs.get(video).status == "queued"


def test_an_act_changes_only_the_jobs_that_were_confirmed(site):
    site.failed("bob")
    to_retry = site.act("retry", all=True, dry_run=True)["ids"]
    site.failed("bob")
    site.queued()
    to_cancel = site.act("cancel", tenant="ada", dry_run=True)["ids"]
    site.queued()
    assert site.act("cancel", tenant="ada", confirmed=to_cancel)["ids"] == to_cancel
    assert site.act("retry", all=True, confirmed=to_retry)["ids"] == to_retry
    assert [act["selection"] for act in site.get("operator/log", reads=False)["data"]] == [{}, {"tenant": "ada"}]


def test_a_model_with_its_pipeline_selects_only_those_jobs(site):
    fast = site.queued(pipeline="distilled")
    site.queued(pipeline="retake")
    assert site.listed(model=site.get("names", model="Miniature/distilled")["model"]) == {fast}
