"""`GET /v1/timelines`: where a job's steps lie in time, and who sees whose jobs."""

from dataclasses import replace

from deployments.service.reports.timelines import timeline_of
from tests.support.deployments.api.asking import made
from tests.support.deployments.jobs.samples import create
from tests.support.receipts import receipt


def placed(api, *receipts):
    """Where the steps of a job begin that was retried at 100, claimed at 110 and ended at 150."""
    job = api.storage.jobs.get(made(api)["id"])
    times = {"created_at": 5, "retried_at": 100, "started_at": 110, "completed_at": 150}
    timeline = timeline_of(replace(job, receipts=receipts, **times), (), now=999)
    assert (timeline["queue_seconds"], timeline["seconds"]) == (10, 50)
    return {step["step"]: step["at_seconds"] for step in timeline["steps"]}


def test_steps_that_ran_side_by_side_begin_together(api):
    prompt = receipt("prompt", ended_at=112)
    frame = receipt("frame", queued_seconds=5, host_seconds=2, ended_at=119)
    assert placed(api, prompt, frame) == {"prompt": 11, "frame": 11}


def test_receipts_of_an_older_release_follow_each_other(api):
    steps = receipt("prompt", queued_seconds=4), receipt("draft")
    assert placed(api, *steps) == {"prompt": 10, "draft": 15}


def test_a_replicas_wrong_clock_puts_no_step_outside_its_job(api):
    steps = receipt("prompt", ended_at=50), receipt("draft", ended_at=500)
    assert placed(api, *steps) == {"prompt": 10, "draft": 49}


def test_the_beginning_of_an_id_is_enough_among_the_jobs_that_the_key_sees(make_api):
    api = make_api(keys=True)
    adas = create(api.storage.jobs, "ada", id="video_20c9" + "a" * 28).id
    create(api.storage.jobs, "bob", id="video_20c9" + "b" * 28)
    ada = api.client(api.key("ada"))
    assert ada.get("/v1/timelines/video_20c9").json()["id"] == adas
    assert ada.get("/v1/timelines/video_20c9b").status_code == 404
    several = api.client(api.key("ops", "operator")).get("/v1/timelines/video_20c9")
    assert several.status_code == 400 and "begins several ids" in several.text


def test_only_an_operator_sees_other_tenants_timelines_and_none_has_a_prompt(make_api):
    api = make_api(keys=True)
    ada = api.client(api.key("ada"))
    ids = [ada.post("/v1/videos", json={"prompt": "a red ball"}).json()["id"] for _ in range(2)]
    api.finish(api.claim())
    api.claim()
    for client in (ada, api.client(api.key("ops", "operator"))):
        answer = client.get("/v1/timelines")
        assert [job["id"] for job in answer.json()["data"]] == ids[::-1]
        assert "red ball" not in answer.text
        assert client.get(f"/v1/timelines/{ids[0]}").json()["status"] == "completed"
    admin = api.client(api.key("bob", "read", "admin"))
    assert admin.get("/v1/timelines").json()["data"] == []
    assert admin.get(f"/v1/timelines/{ids[0]}").status_code == 404
