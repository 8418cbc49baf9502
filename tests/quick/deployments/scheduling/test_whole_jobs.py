"""Jobs of several calls on a simulated shared device."""

from dataclasses import dataclass, field

from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.policy import choose
from deployments.scheduling.state import Device, History, WholeJob

VIDEO = (2.0, 5.0, 2.0)  # seconds of a draft, its refinement and its decoding


@dataclass(eq=False)
class Call:
    job: str
    since: float
    expected_seconds: float
    later: tuple = ()
    stage_id: str = "x.denoiser"
    priority: JobPriority = field(default_factory=JobPriority)


def order_of(calls, jobs, *, now):
    return choose(calls, History(), Device(is_shared=True, jobs=jobs), now=now)[0]


def ends_of(**plans):
    """Return when each job ends, if all were begun a second before the device is free."""
    calls = [Call(job, -1, plan[0], plan[1:]) for job, plan in plans.items()]
    now = 0
    ends = {}
    while calls:
        jobs = {call.job: WholeJob(-1, call.expected_seconds + sum(call.later)) for call in calls}
        call = order_of(calls, jobs, now=now)[0]
        calls.remove(call)
        now += call.expected_seconds
        ends[call.job] = now
        if call.later:
            calls.append(Call(call.job, now, call.later[0], call.later[1:]))
    return ends


def test_equal_videos_end_one_after_the_other():
    assert ends_of(a=VIDEO, b=VIDEO, c=VIDEO) == {"a": 9, "b": 18, "c": 27}


def test_a_short_video_overtakes_a_long_one_whose_calls_are_no_longer():
    assert ends_of(long=VIDEO * 4, short=VIDEO) == {"short": 9, "long": 45}


def test_a_long_job_that_has_waited_goes_before_a_new_short_one():
    calls = [Call("short", 98, 2), Call("long", 100, 2)]
    jobs = {"short": WholeJob(98, 2), "long": WholeJob(0, 50)}
    assert order_of(calls, jobs, now=100)[0].job == "long"


def test_a_prompt_is_encoded_in_time_to_share_the_steps_of_an_earlier_job():
    sampling = Call("first", 0, 5)
    prompt = Call("second", 4, 0.5, stage_id="x.text_encoder")
    jobs = {"first": WholeJob(0, 7), "second": WholeJob(4, 12)}
    assert order_of([sampling, prompt], jobs, now=5) == [prompt, sampling]


def test_the_calls_of_one_job_go_by_their_own_urgency():
    long = Call("a", 9, 5)
    short = Call("a", 9, 1)
    assert order_of([long, short], {"a": WholeJob(0, 20)}, now=10) == [short, long]


def test_a_priority_counts_for_the_whole_job():
    calls = [Call("old", 9, 1), Call("urgent", 9, 1, priority=JobPriority(head_start=36))]
    jobs = {"old": WholeJob(0, 5), "urgent": WholeJob(9, 5)}
    assert order_of(calls, jobs, now=10)[0].job == "urgent"
