"""Nothing that a user has made expires until somebody sets a retention."""

import pytest

from aiprod.default_config import DEFAULT_CONFIG
from deployments.config.settings import ApiArgs
from testbed.servers.api import make_api
from tests.support.commands import run


@pytest.mark.parametrize(
    ("written", "videos", "drafts"),
    [
        ({}, None, None),
        ({"keys": True, "database": "postgresql://127.0.0.1/aiprod"}, None, None),
        ({"retention_hours": 2}, 2, 168),
        ({"retention_hours": 200}, 200, 200),
        ({"draft_hours": 3}, None, 3),
    ],
)
def test_videos_and_drafts_expire_only_by_a_retention_that_was_set(written, videos, drafts):
    args = ApiArgs.model_validate({"families": [{"name": "miniature"}], **written})
    assert (args.hours_to_keep(is_draft=False), args.hours_to_keep(is_draft=True)) == (videos, drafts)


@pytest.mark.parametrize("options", [[], ["--keys"], ["--config", str(DEFAULT_CONFIG)]])
def test_no_way_to_start_the_server_sets_a_retention(options, tmp_path, monkeypatch):
    served = []

    def start_nothing(args, url):
        served.append(args)
        raise SystemExit

    monkeypatch.setattr("deployments.storage.claims.claim_storage", start_nothing)
    run("serve", *options, "--data", str(tmp_path), server="")
    assert [args.retention_hours for args in served] == [None]


@pytest.mark.parametrize("hours", [None, 2])
def test_files_and_cancelled_jobs_expire_only_where_videos_do(hours, tmp_path):
    client = make_api(tmp_path, retention_hours=hours).client()
    file = client.post("/v1/files", files={"file": b"a medium"}, data={"purpose": "user_data"}).raise_for_status().json()
    video = client.post("/v1/videos", json={"prompt": "a red ball"}).json()
    cancelled = client.post(f"/v1/videos/{video['id']}/cancel").json()
    assert [each["expires_at"] is None for each in (file, cancelled)] == [hours is None] * 2
