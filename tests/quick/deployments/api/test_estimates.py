"""The time and price that `POST /v1/plans` expects."""

import pytest

from aiprod_components.errors import DatabaseUnavailableError
from tests.support.receipts import receipt

BODY = {"prompt": "a red ball", "pipeline": "ti2vid_one_stage", "num_inference_steps": 10}


def complete(api, seconds, **fields):
    """Complete a job whose draft has waited long, and then run so long on two GPUs."""
    api.client().post("/v1/videos", json=BODY | fields).raise_for_status()
    draft = receipt("draft", run_seconds=seconds, queued_seconds=500, gpus=2)
    video = receipt("video", "vae_decoder", run_seconds=1, host_seconds=2)
    api.finish(api.claim(), receipts=[draft, video])


def expected(api, **fields):
    return api.client().post("/v1/plans", json=BODY | fields).json()["expected"]


def test_a_plan_expects_what_jobs_of_the_nearest_size_took(make_api):
    api = make_api(analytics={"gpu_hour_price": 3.6})
    assert expected(api) is None
    complete(api, 300)  # a cold start
    complete(api, 20)
    complete(api, 1, size="32x32")
    assert expected(api) == {"seconds": 23, "gpu_seconds": 40, "money": 0.04}
    assert expected(api, size="32x32")["seconds"] == 4
    # Not all steps are guided, so the work does not exactly double.
    assert expected(api, num_inference_steps=20)["seconds"] == pytest.approx(43, rel=0.1)
    assert expected(api, pipeline="ti2vid_two_stages") is None, "no refiner was measured"


def test_a_plan_is_answered_without_the_database(api, monkeypatch):
    def refuse(*given, **named):
        raise DatabaseUnavailableError("away")

    monkeypatch.setattr(api.storage.live, "completed_since", refuse)
    assert expected(api) is None
