"""Busy seconds and waits, by a clock that the test sets."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from deployments.dispatcher.stage_load import StageLoad, StepTimer
from deployments.replica import reporter
from deployments.service.reports.timelines import timeline_of
from testbed.servers.api import make_api
from tests.support.deployments.api.asking import SMALL
from tests.support.deployments.api.databases import add_empty_database
from tests.support.receipts import receipt


class Scene:
    """A job whose draft is sent to the denoiser at the time 0."""

    def __init__(self):
        self.now = 0.0
        self.load = StageLoad(lambda: self.now)
        self.times = StepTimer("wan", lambda: self.now)
        self.times.note_sent("draft", "denoiser")

    def at(self, seconds):
        self.now = seconds
        return self.times

    def denoiser_at(self, seconds):
        return self.load.measure([self.at(seconds)])["wan"]["denoiser"]


@pytest.fixture
def scene():
    return Scene()


def test_a_step_of_many_minutes_is_busy_between_its_reports_until_it_hangs(scene):
    for seconds in range(30, 301, 30):
        scene.at(seconds).note_progress("draft", seconds)
    busy = [scene.denoiser_at(seconds)["busy_seconds"] for seconds in (300, 329, 400)]
    assert busy == [60, 60, 0]


def test_a_step_that_takes_turns_with_three_others_waits_for_three_quarters(scene):
    for seconds in range(20, 121, 20):
        scene.at(seconds).note_progress("draft", seconds / 4)
    assert scene.denoiser_at(120) == {"busy_seconds": 15, "waits": 1, "waited_seconds": 90}


def test_a_wait_counts_before_it_is_over_but_a_short_silence_is_none(scene):
    assert scene.denoiser_at(0.4)["waits"] == 0
    assert scene.denoiser_at(500)["waited_seconds"] == 500


def test_a_late_receipt_corrects_the_reports_and_counts_once(scene):
    scene.at(10).note_progress("draft", 8)
    scene.at(12).note_end("draft")
    for seconds in (20, 30):
        scene.at(seconds).note_receipt(receipt("draft", run_seconds=5, queued_seconds=2))
        scene.times.note_progress("draft", 9)
    assert scene.denoiser_at(40) == {"busy_seconds": 5, "waits": 1, "waited_seconds": 2}


def test_cancelled_work_counts_for_a_minute(scene):
    scene.at(20).note_progress("draft", 20)
    scene.times.end_all()
    scene.load.keep(scene.times)
    scene.at(70)
    assert scene.load.measure([])["wan"]["denoiser"]["busy_seconds"] == 10
    scene.at(81)
    assert scene.load.measure([]) == {}


def test_the_paths_between_stages_outlast_the_minute(scene):
    scene.times.note_sent("frame", "vae_encoder", ["flux.vae_decoder"])
    scene.times.note_sent("draft_2", "denoiser", ["denoiser", "vae_encoder"])
    scene.times.end_all()
    scene.load.keep(scene.times)
    scene.at(3600)
    scene.load.keep(StepTimer("wan"))
    assert scene.load.measure([]) == {
        "flux": {"vae_decoder": {"feeds": [("wan", "vae_encoder")]}},
        "wan": {"vae_encoder": {"feeds": [("wan", "denoiser")]}},
    }


def test_a_first_frame_loads_the_model_that_makes_it(scene):
    scene.times.note_sent("picture", "flux.denoiser")
    scene.at(3).note_receipt(receipt("picture", run_seconds=3))
    assert scene.load.measure([scene.times])["flux"]["denoiser"]["busy_seconds"] == 3


def test_a_live_timeline_counts_no_time_as_waiting_in_which_a_step_may_have_run(scene, tmp_path):
    add_empty_database(tmp_path)
    api = make_api(tmp_path)
    api.client().post("/v1/videos", json=SMALL)
    job = api.claim()

    def times_at(seconds):
        (step,) = timeline_of(job, scene.at(seconds).describe(), now=job.started_at + seconds)["steps"]
        return step["waited_seconds"], step["ran_seconds"]

    assert times_at(0.4) == (0, 0)
    assert times_at(5) == (5, 0)


def test_the_late_report_of_a_steps_begin_has_the_time_that_it_has_run(monkeypatch):
    monkeypatch.setattr(reporter, "MIN_REPORTED_SECONDS", 0.02)

    async def first_report():
        heard = asyncio.Queue()
        handle = SimpleNamespace(report=SimpleNamespace(remote=heard.put))
        dispatcher = SimpleNamespace(handle=AsyncMock(return_value=handle))  # a stand-in for Serve's handle
        job = SimpleNamespace(is_watched=False)
        reporter.JobReporter(job, step="draft", stage="denoiser", write=None, count_step=None, dispatcher=dispatcher).begin()
        return await heard.get()

    assert asyncio.run(first_report()).worked >= 0.01, "the timer is never early by half"
