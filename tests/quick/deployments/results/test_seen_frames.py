"""Frames that a client has are taken from their results, or the job says that they were made anew."""

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.calls.stream import StreamPart
from aiprod_components.pipelines import parse_request
from deployments.jobs.records import EXTENDED_FROM, FINISHED_FROM
from deployments.results.seen import source_chunks
from deployments.storage.artifacts import part_key, step_key

LONG = {"num_frames": 65, "shown": {"stream": True}}
PART = StreamPart(0, b"header and frames", 6)
# The fields of a source, how the next job names it, and that job's fields.
KINDS = {"draft": ({"draft": True}, FINISHED_FROM, {}), "extension": ({}, EXTENDED_FROM, {"num_frames": 21, "extends": (13,)})}


@pytest.fixture(params=KINDS)
def source(request, jobs):
    """A completed job. The one that goes on from it is queued."""
    own, name, later = KINDS[request.param]
    made = jobs.make(num_frames=13, **own)
    jobs.create(shown={name: made.job.id}, **{"num_frames": 13, **later})
    return made


def warnings(jobs, results):
    return jobs.storage.jobs.get(results.job.id).shown.get("warnings", [])


def test_a_queued_job_keeps_the_results_of_its_deleted_source(jobs, source):
    jobs.delete(source)
    jobs.eraser.sweep(max_bytes=0)
    assert warnings(jobs, jobs.claim()) == [] and "draft" in jobs.stored(source)


def test_other_weights_are_warned_of_even_where_their_results_are_cached(jobs, source):
    later = jobs.claim()
    jobs.make(weights="new", num_frames=13)
    (warning,) = warnings(jobs, jobs.again(later, "new"))
    assert source.job.id in warning


def test_lost_results_are_warned_of_once_and_for_all_attempts(jobs, source):
    jobs.storage.artifacts.delete_under("steps")
    (warning,) = warnings(jobs, jobs.again(jobs.compute(jobs.again(jobs.claim()))))
    assert source.job.id in warning


@pytest.mark.parametrize("kind", KINDS)
def test_later_jobs_warn_too_of_what_the_first_has_made_anew(jobs, kind):
    own, name, later = KINDS[kind]
    fields = {"num_frames": 13, **later, "shown": {name: jobs.make(num_frames=13, **own).job.id}}
    jobs.storage.artifacts.delete_under("steps")
    for _ in range(2):
        jobs.create(**fields)
    made = [jobs.compute(jobs.claim()), jobs.claim(), jobs.begin(**fields)]
    assert [len(warnings(jobs, each)) for each in made] == [1, 1, 1]


def test_the_first_stage_counts_as_seen_where_it_has_made_the_audio():
    family = make_family("miniature")
    request = parse_request({"prompt": "a ball", "num_frames": 21, "extends": (13,)}, family=family)
    assert source_chunks(request.plan(family), request, family) == ("refined", "draft")


def test_an_extension_warns_where_another_job_has_made_its_evicted_source_again(jobs):
    source = jobs.make(num_frames=13)
    jobs.eraser.sweep(max_bytes=0)
    jobs.make(num_frames=13)
    (warning,) = warnings(jobs, jobs.begin(shown={EXTENDED_FROM: source.job.id}, num_frames=21, extends=(13,)))
    assert source.job.id in warning


def test_a_stream_goes_on_after_its_stored_parts(jobs):
    first = jobs.compute(jobs.begin(**LONG))
    first.add_part(PART)
    second = jobs.again(first)
    assert not second.job.is_stream_broken and second.needless_parts(second.found, has_video=False) == {"part_1"}


@pytest.mark.parametrize("cause", ["other weights", "lost latents", "an older release's part"])
def test_a_stream_breaks_off_for(jobs, cause):
    first = jobs.compute(jobs.begin(**LONG))
    if cause == "an older release's part":
        jobs.storage.artifacts.put(part_key(first.job.id, 0, is_checked=False), PART.data)
    else:
        first.add_part(PART)
    if cause == "lost latents":
        jobs.storage.artifacts.delete(*(step_key(*first.keys[name]) for name in ("refined", "frames")))
    second = jobs.again(first, "new" if cause == "other weights" else "old")
    assert second.job.is_stream_broken and len(warnings(jobs, second)) == 1
    assert second.needless_parts(second.found, has_video=False) == {"part_1", "part_2", "part_3"}


def test_a_stream_that_has_not_begun_takes_new_weights_and_no_part_of_a_lost_attempt(jobs):
    first = jobs.begin(**LONG)
    second = jobs.again(first, "new")
    first.add_part(PART)
    assert not second.job.is_stream_broken and jobs.files == []
