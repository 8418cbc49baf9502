"""`aiprod tenants erase` leaves nothing of an end user or a tenant, and all of the others."""

import hashlib
import json
import shutil
from dataclasses import replace
from unittest.mock import Mock

import pytest
from sqlalchemy import delete as delete_rows
from sqlalchemy import event, select, update

from deployments.erasure import Erasure
from deployments.jobs import personal_data
from deployments.jobs.db.sqlite_space import SqliteSpace
from deployments.jobs.inputs import index_earlier_jobs
from deployments.jobs.records import Claim
from deployments.jobs.tables import job_inputs, jobs, metadata
from deployments.results.erasure import Eraser
from deployments.results.index import CachedResult, Key, ResultIndex, Role, tenant_scope
from deployments.storage.artifacts import ArtifactStore, step_key
from testbed.servers.api import make_api
from tests.promises.surface import RELEASED
from tests.support.bodies import picture
from tests.support.commands import refused
from tests.support.deployments.api.asking import SMALL
from tests.support.deployments.batches.fixtures import line
from tests.support.deployments.jobs.samples import delete
from tests.support.deployments.operating.erasing import ANNA, SECRET, files_with, run_erase
from tests.support.deployments.operating.fixtures import postgresql_is_slow
from tests.support.wording import mentions


def tables_with(storage, text):
    with storage.database.read() as connection:
        return {name for name, table in metadata.tables.items() if text in repr(connection.execute(select(table)).all())}


def finished(site, tenant="ada", **fields):
    job = site.queued(tenant, **fields)
    site.api.finish(site.api.claim(), {"video": ("video/mp4", f"frames of {fields}".encode())})
    return job


def keep_step(storage, tenant, name, owner=None):
    key = Key(tenant_scope(tenant), hashlib.sha256(name.encode()).hexdigest())
    storage.artifacts.put(step_key(*key), name.encode())
    index = ResultIndex(storage.database)
    index.record({key: CachedResult(step_key(*key), 1, {"text": name})})
    if owner is not None:
        index.own(Claim(owner, 1, "tester"), {key: Role.USED})
    return step_key(*key)


def test_an_end_users_metadata_leaves_the_usage_records_and_so_does_a_video_made_of_theirs(site):
    source = finished(site, end_user=ANNA, shown={"prompt": "a ball", "metadata": {"order": SECRET}})
    finished(site, shown={"prompt": "a box", "input_video_ids": [source], "metadata": {"order": SECRET}})
    other = finished(site, end_user="bob", shown={"prompt": "a ball", "metadata": {"order": "7"}})
    erasure = Erasure(site.storage, "ada", [ANNA])
    erasure.erase(erasure.survey())
    assert site.listed() == {other} and tables_with(site.storage, SECRET) == set()
    assert [(row["metadata.order"], row["completed"]) for row in site.get("usage", group_by="metadata.order")["data"]] == [
        (None, 2),
        ("7", 1),
    ]


def test_an_end_user_goes_with_all_that_was_made_from_their_jobs(site):
    shown = {"prompt": f"a ball in {SECRET}"}
    hook = f"https://ada.example/{SECRET}"
    deleted = finished(site, end_user=ANNA, shown=shown, webhook_url=hook)
    delete(site.jobs, "ada", deleted)
    site.storage.artifacts.delete_under(f"videos/{deleted}")
    # As earlier releases stored them: without `user`.
    remix = finished(site, remixed_from=deleted, shown=shown)
    finish = finished(site, shown={**shown, "finished_from_video_id": remix})
    of_bob = finished(site, end_user="bob")
    namesake = finished(site, "eve", end_user="anna")
    site.queued(shown={**shown, "extended_from_video_id": finish}, webhook_url=hook)
    site.queued(end_user="anna")
    keep_step(site.storage, "ada", f"owned-{SECRET}", owner=finish)
    keep_step(site.storage, "ada", f"ownerless-{SECRET}")
    bobs_step = keep_step(site.storage, "ada", "of-bob", owner=of_bob)
    site.listed(user=ANNA)

    result = run_erase(site.storage, "ada", "--user", ANNA, "--user", "anna", "--yes", "--json")

    assert json.loads(result.stdout) == {"jobs": 4, "derived_jobs": 3, "batch_lines": 0, "files": 0, "webhooks": 1}
    assert site.listed() == {of_bob, namesake} and site.storage.artifacts.stat(bobs_step)
    assert tables_with(site.storage, SECRET) == set()
    assert files_with(site.api.args.folder, SECRET) == []
    usage = {(row["tenant"], row["user"]): row["completed"] for row in site.get("usage", group_by="tenant,user")["data"]}
    assert usage == {("ada", None): 3, ("ada", "bob"): 1, ("eve", "anna"): 1}
    (act,) = site.get("operator/log", action="erase")["data"]
    assert (act["selection"], len(act["changed"])) == ({"tenant": "ada", "user": "(erased)"}, 4)


@postgresql_is_slow
def test_an_end_users_uploaded_file_goes_unless_another_uses_it_too(site):
    ada = site.client_of("ada")
    contents = (picture(), picture() + b"\0")
    own, logo = (ada.post("/v1/files", data={"purpose": "user_data"}, files={"file": data}).json()["id"] for data in contents)
    for user, file in (("anna", own), ("anna", logo), ("Anna", logo)):
        ada.post("/v1/videos", json={**SMALL, "user": user, "input_reference": {"file_id": file}}).raise_for_status()
    said = run_erase(site.storage, "ada", "--user", "anna", "--yes").stderr
    assert [file["id"] for file in ada.get("/v1/files").json()["data"]] == [logo]
    assert f"{logo} stays" in said and "end user Anna stays" in said


@pytest.mark.parametrize("is_swept", [False, True])
def test_the_derived_jobs_and_shared_files_of_an_earlier_release_are_found(site, is_swept):
    ada = site.client_of("ada")
    logo = ada.post("/v1/files", data={"purpose": "user_data"}, files={"file": picture()}).json()["id"]
    source, other = (
        ada.post("/v1/videos", json={**SMALL, "user": user, "input_reference": {"file_id": logo}}).json()["id"] for user in ("anna", "bob")
    )
    site.queued(remixed_from=site.queued(remixed_from=source))
    with site.storage.database.write() as connection:  # as that release has stored them
        connection.execute(delete_rows(job_inputs))
        connection.execute(update(jobs).values(inputs_indexed=None))
    if is_swept:
        index_earlier_jobs(site.storage.database)
        assert "job_inputs" in tables_with(site.storage, other)
    erasure = Erasure(site.storage, "ada", ["anna"])
    erasure.erase(found := erasure.survey())
    assert site.listed() == {other} and found.shared_files == [logo]
    assert "job_inputs" not in tables_with(site.storage, source)


def test_usage_records_are_changed_in_short_transactions(site, monkeypatch):
    monkeypatch.setattr(personal_data, "ROWS_AT_ONCE", 2)
    for _ in range(3):
        site.failed(end_user="anna", shown={"prompt": "a ball", "metadata": {"order": "7"}})
    changed = [0]

    def count(connection, cursor, statement, *rest):
        if statement.startswith(("UPDATE ended_jobs", "DELETE FROM ended_metadata")):
            changed[-1] += cursor.rowcount

    listeners = {"after_cursor_execute": count, "commit": lambda connection: changed.append(0)}
    for name, listener in listeners.items():
        event.listen(site.storage.database.engine, name, listener)
    try:
        run_erase(site.storage, "ada", "--user", "anna", "--yes")
    finally:
        for name, listener in listeners.items():
            event.remove(site.storage.database.engine, name, listener)
    assert [rows for rows in changed if rows] == [2, 1, 2, 1]


@postgresql_is_slow
def test_a_tenant_leaves_only_its_usage_without_end_users(site):
    client = site.client_of("zanzibar")
    finished(site, "zanzibar", end_user=ANNA, webhook_url=f"https://{SECRET}.example")
    other = finished(site)
    client.post("/v1/videos", json={**SMALL, "prompt": SECRET}).raise_for_status()
    file = client.post("/v1/files", data={"purpose": "batch"}, files={"file": line("1", SECRET)}).json()["id"]
    client.post("/v1/batches", json={"input_file_id": file, "endpoint": "/v1/videos", "completion_window": "24h"}).raise_for_status()
    keep_step(site.storage, "zanzibar", SECRET)

    result = run_erase(site.storage, "zanzibar", "--yes", "--json")

    assert json.loads(result.stdout) == {"jobs": 2, "batches": 1, "keys": 1, "files": 1, "webhooks": 1}
    assert client.get("/v1/videos").status_code == 401 and site.listed() == {other}
    assert tables_with(site.storage, "zanzibar") == {"ended_jobs", "ended_findings", "operator_acts"}
    assert tables_with(site.storage, SECRET) == set()
    assert files_with(site.api.args.folder, SECRET) == []
    assert site.get("names", tenant="zanzibar")["tenant"] == "zanzibar"  # for the last bill


@postgresql_is_slow
def test_nothing_is_erased_by_mistake(site, tmp_path):
    job = finished(site, end_user="anna")
    elsewhere = replace(site.storage, artifacts=ArtifactStore(f"file://{tmp_path}"))
    for storage, words, said in (
        (site.storage, [], "add --yes"),
        (site.storage, ["--yes", "--user", ""], "no end user ''"),
        (site.storage, ["--yes", "--user", "anna", "--user", "ANNA"], "no end user 'ANNA' ... anna?"),
        (elsewhere, ["--yes"], "artifact store ... --config"),
    ):
        assert mentions(refused(run_erase(storage, "ada", *words), code=2), said)
    assert "nothing of tenant 'local'" in refused(run_erase(site.storage, "local", "--yes"), code=2)
    assert run_erase(site.storage, "ada", "--dry-run").stdout.split()[:2] == ["jobs", "1"]
    assert site.listed() == {job}


@postgresql_is_slow
def test_an_interrupted_erasure_can_be_repeated(site, monkeypatch):
    source = finished(site, end_user="anna")
    remix = finished(site, remixed_from=source)
    finished(site, remixed_from=remix)

    def stop_after_one(self, ids):
        monkeypatch.undo()
        self.erase(ids[:1])
        raise OSError("interrupted")

    monkeypatch.setattr(Eraser, "erase", stop_after_one)
    assert run_erase(site.storage, "ada", "--user", "anna", "--yes").exit_code == 1
    assert run_erase(site.storage, "ada", "--user", "anna", "--yes").exit_code == 0
    assert site.listed() == set()


def test_the_rewrite_can_be_left_to_a_later_command(tmp_path, monkeypatch):
    storage = make_api(shutil.copytree(RELEASED / "5dccb85/data", tmp_path / "data")).storage
    monkeypatch.setattr(SqliteSpace, "rewrite", rewrite := Mock())
    result = run_erase(storage, "local", "--yes", "--no-rewrite")
    assert (result.exit_code, rewrite.call_count) == (0, 0)
    assert mentions(result.stderr, "may keep copies ... sqlite3 ... VACUUM")


@pytest.mark.parametrize("release", ["5450b31", "0d5c9b2", "5dccb85"])
def test_a_released_servers_texts_are_gone_from_its_files(tmp_path, release):
    folder = shutil.copytree(RELEASED / release / "data", tmp_path / "data")
    videos = json.loads((RELEASED / release / "answers.json").read_text(encoding="utf-8"))["videos"]["data"]
    assert files_with(folder, videos[0]["prompt"])
    storage = make_api(folder).storage
    erasure = Erasure(storage, "local")
    erasure.erase(erasure.survey())
    storage.database.space.rewrite()
    assert [video["prompt"] for video in videos if files_with(folder, video["prompt"])] == []
    assert [key for kind in ("videos", "files", "steps") for key in storage.artifacts.keys_under(kind)] == []
