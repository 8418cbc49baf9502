"""The autoscaling policy: replicas for each stage, directly and as Serve calls it."""

import threading
import time
from types import SimpleNamespace

import pytest
from ray.serve._private.common import DeploymentID
from ray.serve.autoscaling_policy import _apply_app_level_autoscaling_config
from ray.serve.config import AutoscalingConfig, AutoscalingPolicy

from deployments.autoscaling.live_work import JobGroup, LiveWorkReader, from_text, to_text
from deployments.autoscaling.policy import Stage, WorkPolicy, faded, needs_of, replicas_for
from deployments.config.autoscaling import POLICY

STAGES = ("text_encoder", "denoiser", "refiner", "vae_decoder")
EACH = {"text_encoder": 0.5, "denoiser": 16.0, "refiner": 8.0, "vae_decoder": 4.0}


def jobs(count, *, at="text_encoder"):
    """Make a group of jobs that are at a stage, and still have to go through those after it."""
    left = STAGES[STAGES.index(at) :]
    return JobGroup(count, {stage: count * EACH[stage] for stage in left})


def wanted(work, *, now=0, most=100, least=0, held=0.0):
    bounds = dict.fromkeys(STAGES, most) if isinstance(most, int) else most
    stages = {name: Stage(now, least, bounds[name], held) for name in STAGES}
    return {name: count for name, (count, _) in replicas_for(work, stages, horizon=32).items()}


def test_stages_are_scaled_in_the_ratio_of_their_work():
    assert wanted((jobs(16),)) == {"text_encoder": 1, "denoiser": 8, "refiner": 4, "vae_decoder": 2}


def test_a_stage_that_is_starved_by_a_slow_one_keeps_its_replicas():
    before = wanted((jobs(16, at="denoiser"),), now=4)
    assert before["refiner"] == 4
    stuck = tuple(JobGroup(16, {**jobs(16, at="denoiser").seconds, "denoiser": left}) for left in (200.0, 100.0, 3.0))
    assert [wanted((each,), now=4)["refiner"] for each in stuck] == [4, 4, 4]


def test_where_a_stage_may_not_grow_those_after_it_are_not_scaled_for_what_it_cannot_deliver():
    bounds = dict.fromkeys(STAGES, 100) | {"denoiser": 2}
    assert wanted((jobs(16),), most=bounds) == {"text_encoder": 1, "denoiser": 2, "refiner": 1, "vae_decoder": 1}


def test_jobs_past_a_narrow_stage_do_not_wait_for_those_before_it():
    bounds = dict.fromkeys(STAGES, 100) | {"denoiser": 2}
    alone = wanted((jobs(16, at="refiner"),), most=bounds)["refiner"]
    crowd = wanted((jobs(500), jobs(16, at="refiner")), most=bounds)["refiner"]
    assert alone == 4 and crowd >= alone


def test_replicas_stay_within_their_limits():
    bounds = {"text_encoder": 1, "denoiser": 5, "refiner": 3, "vae_decoder": 2}
    needs = needs_of((jobs(300), jobs(200, at="refiner"), jobs(90, at="vae_decoder")), bounds, horizon=32)
    assert all(needs[stage] <= maximum + 1e-9 for stage, maximum in bounds.items())
    assert needs["refiner"] == pytest.approx(3)
    assert needs["vae_decoder"] == pytest.approx(2)
    assert wanted((), least=2) == dict.fromkeys(STAGES, 2)


def test_a_stage_never_has_more_replicas_than_jobs():
    long = JobGroup(1, {"denoiser": 600.0, "vae_decoder": 100.0})
    assert wanted((long,)) == {"text_encoder": 0, "denoiser": 1, "refiner": 0, "vae_decoder": 1}


def test_only_stages_that_no_live_job_needs_go_to_zero():
    assert wanted((jobs(1, at="refiner"),), now=1) == {"text_encoder": 0, "denoiser": 0, "refiner": 1, "vae_decoder": 1}
    assert wanted((), now=3) == dict.fromkeys(STAGES, 0)


def test_one_queued_job_starts_every_stage_that_it_will_need():
    assert wanted((jobs(1),)) == dict.fromkeys(STAGES, 1)


def test_small_changes_of_the_need_change_no_replicas():
    counts, replicas = [], 4
    for denoising in (126.0, 129.0, 127.0, 130.0, 126.5):
        replicas = wanted((JobGroup(50, {"denoiser": denoising}),), now=replicas)["denoiser"]
        counts.append(replicas)
    assert counts == [4] * 5


@pytest.mark.parametrize(("now", "need", "expected"), [(4, 4.2, 5), (5, 4.05, 5), (5, 3.95, 4)])
def test_a_replica_starts_for_over_a_tenth_of_its_time_and_stops_without_work(now, need, expected):
    assert wanted((JobGroup(50, {"denoiser": 32 * need}),), now=now)["denoiser"] == expected


@pytest.mark.parametrize(("horizon", "expected"), [(1, 8), (128, 2)])
def test_a_batch_is_spread_until_its_deadline_and_is_never_more_urgent_than_others(horizon, expected):
    assert wanted((jobs(16)._replace(horizon=horizon),))["denoiser"] == expected


def test_a_falling_need_is_followed_slowly():
    stage, counts = Stage(8, 0, 100, 8.0), []
    for _ in range(4):
        (count, held) = replicas_for((jobs(1, at="refiner"),), {"refiner": stage}, horizon=32)["refiner"]
        counts.append(count)
        stage = Stage(count, 0, 100, faded(held, 20.0, smoothing=30.0))
    assert counts == [8, 4, 2, 1]
    assert faded(8.0, 0.0, smoothing=0.0) == 0.0


# As Serve calls it.


@pytest.fixture
def told(monkeypatch):
    """What stands in Ray's key-value store."""
    store = {}
    monkeypatch.setattr("deployments.messages.head_store.get", store.get)
    return store


def tell(store, work, *, at=0.0):
    store["live_work/ltx2"] = to_text(work, at=at).encode()


def contexts(*, running=0, target=0, ongoing=0.0, state=None, names=STAGES):
    known = state or {}
    config = AutoscalingConfig(min_replicas=0, max_replicas=8, upscale_delay_s=0, downscale_delay_s=0)
    ids = [DeploymentID(name=stage, app_name="ltx2") for stage in names]
    shared = {"app_name": "ltx2", "current_num_replicas": running, "target_num_replicas": target, "config": config}
    bounds = {"capacity_adjusted_min_replicas": 0, "capacity_adjusted_max_replicas": 8, "total_num_requests": ongoing}
    return {
        each: SimpleNamespace(**shared, **bounds, deployment_name=each.name, policy_state=known.get(each, {}), current_time=time.time())
        for each in ids
    }


def decided(policy, given):
    return {each.name: count for each, count in _apply_app_level_autoscaling_config(policy)(given)[0].items()}


def eventually(policy, expected, **more):
    """Its thread reads once a second, and the first time at once."""
    until = time.monotonic() + 5
    while time.monotonic() < until:
        if decided(policy, contexts(**more)) == expected:
            return True
        time.sleep(0.02)
    return False


def test_serve_creates_the_policy_from_a_config_and_applies_its_answer(told):
    tell(told, (jobs(16),))
    made = AutoscalingPolicy(policy_function=POLICY, policy_kwargs={"horizon_seconds": 32})
    sent = AutoscalingPolicy.from_serialized_policy_def(
        {"policy_function": POLICY, "policy_kwargs": made.policy_kwargs}, made.get_serialized_policy_def() or b""
    )
    policy = sent.get_policy()(**sent.policy_kwargs)
    assert eventually(policy, {"text_encoder": 1, "denoiser": 8, "refiner": 4, "vae_decoder": 2})


def test_the_smoothed_need_is_kept_in_serves_state(told):
    policy = WorkPolicy(horizon_seconds=32, smoothing_seconds=1000)
    tell(told, (jobs(16),))
    assert eventually(policy, {"text_encoder": 1, "denoiser": 8, "refiner": 4, "vae_decoder": 2})
    state = policy(contexts())[1]
    tell(told, (), at=1.0)
    policy = WorkPolicy(horizon_seconds=32, smoothing_seconds=1000)
    assert eventually(policy, {"text_encoder": 1, "denoiser": 8, "refiner": 4, "vae_decoder": 2}, state=state, running=8, target=8)


def test_without_a_record_serves_count_of_requests_decides(told):
    assert decided(WorkPolicy(), contexts(running=2, target=2, ongoing=8.0)) == dict.fromkeys(STAGES, 4)


def test_the_familys_root_is_scaled_by_its_own_calls(told):
    policy, names = WorkPolicy(horizon_seconds=32), (*STAGES, "family")
    tell(told, (jobs(16),))
    of_stages = {"text_encoder": 1, "denoiser": 8, "refiner": 4, "vae_decoder": 2}
    assert eventually(policy, {**of_stages, "family": 0}, names=names)
    called = contexts(names=names)
    next(context for each, context in called.items() if each.name == "family").total_num_requests = 1.0
    assert decided(policy, called) == {**of_stages, "family": 1}


def test_a_stale_record_is_ignored():
    texts = [to_text((jobs(1),), at=1.0).encode()]
    reader = LiveWorkReader("ltx2", period=0.01, stale_after=0.3, fetch=lambda family: texts[0])
    wait_for(lambda: reader.read() is not None)
    wait_for(lambda: reader.read() is None)  # it stands there still, but nobody writes it any more
    texts[0] = to_text((jobs(1),), at=2.0).encode()
    wait_for(lambda: reader.read() == (jobs(1),))


def test_a_hanging_store_delays_no_decision():
    gate = threading.Event()
    reader = LiveWorkReader("ltx2", period=0.01, stale_after=1.0, fetch=lambda family: b"" if gate.wait(60) else None)
    began = time.monotonic()
    assert reader.read() is None
    assert time.monotonic() - began < 30, "the store does not answer for twice as long"
    gate.set()


def test_a_thread_ends_with_its_policy():
    reader = LiveWorkReader("gone", period=0.01, stale_after=1.0, fetch=lambda family: None)
    reader.read()
    assert any(thread.name.startswith("live-work-gone") for thread in threading.enumerate())
    del reader
    wait_for(lambda: not any(thread.name.startswith("live-work-gone") for thread in threading.enumerate()))


def test_a_record_survives_writing_and_reading():
    work = (jobs(3), jobs(2, at="refiner"))
    assert from_text(to_text(work, at=1.0)) == work


def wait_for(holds):
    until = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < until
        time.sleep(0.01)
