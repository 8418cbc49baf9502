"""A job that waits for idle stages is a stall; one that waits for work is none."""

import asyncio

import pytest

from deployments.dispatcher.stalls import LOOKS, StallWatch
from deployments.jobs.records import Claim

JOB = Claim("video_1", 1, "owner")
DENOISER, REFINER = ("miniature", "denoiser"), ("miniature", "refiner")


def look(watch, stages, *, times):
    for _ in range(times):
        asyncio.run(watch.look({JOB: stages}))


def test_a_job_that_goes_on_waiting_for_an_idle_stage_is_named():
    watch = StallWatch(set)
    look(watch, {DENOISER}, times=LOOKS - 1)
    assert watch.fault is None
    look(watch, {DENOISER}, times=1)
    assert watch.fault == "the calls of job video_1 do not reach miniature/denoiser, whose replicas are idle"
    look(watch, set(), times=1)
    assert watch.fault is None, "it has gone on"


@pytest.mark.parametrize("awaited", [set(), {REFINER}, {DENOISER, REFINER}])
def test_a_job_may_wait_for_ever_while_one_of_its_stages_is_busy_or_it_calls_none(awaited):
    watch = StallWatch(lambda stages: stages - {REFINER})
    look(watch, awaited, times=2 * LOOKS)
    assert watch.fault is None


def test_a_report_of_the_stage_begins_the_count_anew():
    watch = StallWatch(set)
    for _ in range(3):
        look(watch, {DENOISER}, times=LOOKS - 1)
        watch.hear(DENOISER)
        look(watch, {DENOISER}, times=1)
    assert watch.fault is None
