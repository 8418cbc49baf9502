"""The policy on a simulated device with a clock of its own: examples, and seeded properties."""

from collections import Counter
from dataclasses import dataclass, field
from random import Random

import pytest

from deployments.scheduling.job_priority import JobClass, JobPriority
from deployments.scheduling.policy import LINGER_SECONDS, MIN_UNFAIR_SECONDS, SLICE_SECONDS, charge, choose
from deployments.scheduling.state import Device, History, Round

PLACES = ("x.denoiser", "x.vae_decoder", "y.denoiser", "y.vae_decoder")
BATCH = JobPriority(job_class=JobClass.BATCH)
seeded = pytest.mark.parametrize("seed", range(8))


@dataclass(eq=False)
class Call:
    priority: JobPriority
    since: float
    stage_id: str = PLACES[0]
    steps: int = 1
    seconds: float = 1.0
    job: object = field(default_factory=object)

    @property
    def expected_seconds(self):
        return self.steps * self.seconds


class Simulated:
    """A shared device. With `move_seconds` it holds one stage at a time."""

    def __init__(self, *, move_seconds=0.0, together=1, jobs_per_round=8):
        self.move_seconds = move_seconds
        self.together = together
        self.jobs_per_round = jobs_per_round
        self.now = self.moved_at = 0.0
        self.loaded = [PLACES[0]]
        self.history = History()
        self.calls = []
        self.ended = []
        self.served = Counter()

    def add(self, priority=None, **fields):
        self.calls.append(Call(priority or JobPriority(), self.now, **fields))
        self.now += 0.001
        return self.calls[-1]

    def count(self, tenant):
        return sum(call.priority.tenant == tenant for call in self.calls)

    def work(self):
        unloaded = frozenset(call.stage_id for call in self.calls if self.move_seconds) - {self.loaded[-1]}
        device = Device(True, unloaded, self.moved_at, self.move_seconds, self.jobs_per_round)
        chosen, self.history = choose(self.calls, self.history, device, now=self.now)
        if not chosen:
            self.now += LINGER_SECONDS / 2
        for call in chosen[: self.together]:
            if call.stage_id in unloaded:
                self.loaded.append(call.stage_id)
                self.moved_at = self.now = self.now + self.move_seconds
            self.now += call.seconds
            self.served[call.priority.tenant] += call.seconds
            self.history = charge(self.history, call, seconds=call.seconds, now=self.now)
            call.steps -= 1
            if not call.steps:
                self.calls.remove(call)
                self.ended.append(call)

    def finish(self, call):
        """Work until a call has ended, and return how many ended before it."""
        while call.steps:
            self.work()
        return self.ended.index(call)


def any_work(random):
    return {"stage_id": random.choice(PLACES), "steps": random.randint(1, 4), "seconds": random.uniform(0.5, 2)}


@seeded
@pytest.mark.parametrize("move_seconds", [0, 2])
@pytest.mark.parametrize("job_class", JobClass)
def test_no_call_starves_among_ever_new_short_and_urgent_calls_of_its_class(seed, move_seconds, job_class):
    random = Random(seed)
    device = Simulated(move_seconds=move_seconds, jobs_per_round=random.randint(1, 8))
    weights = {tenant: random.choice([0.5, 1, 4]) for tenant in "abc"[: 1 + seed % 3]}
    slow = [device.add(JobPriority(*each, job_class, -36), **any_work(random)) for each in [*weights.items()] * 2]
    while any(call.steps for call in slow):
        for tenant, weight in weights.items():
            while device.count(tenant) < 4:
                device.add(JobPriority(tenant, weight, job_class, random.choice([0, 36])))
        device.work()
        assert device.now < 2000


@seeded
@pytest.mark.parametrize("move_seconds", [0, 2])
@pytest.mark.parametrize("priorities", [[0], [100], [-100, 0, 100]])
def test_tenants_share_by_weight_whatever_the_priorities_of_one(seed, move_seconds, priorities):
    random = Random(seed)
    device = Simulated(move_seconds=move_seconds, jobs_per_round=2)
    weights = {tenant: random.choice([1, 2, 4]) for tenant in "abc"}
    # A step takes at most 2 s, and a job 8 s.
    tolerance = MIN_UNFAIR_SECONDS + 2 * 8 if move_seconds else SLICE_SECONDS + 2
    for _ in range(400):
        for tenant, weight in weights.items():
            while device.count(tenant) < (6 if tenant == "a" else 2):
                head_start = 36 * random.choice(priorities) if tenant == "a" else 0
                device.add(JobPriority(tenant, weight, head_start=head_start), **any_work(random))
        device.work()
        shares = [device.served[tenant] / weight for tenant, weight in weights.items()]
        assert max(shares) - min(shares) <= tolerance


def test_a_video_ends_at_the_same_time_whatever_priority_another_tenant_sends():
    ends = set()
    for head_start in (-3600, 0, 3600):
        device = Simulated()
        video = device.add(JobPriority("a"), steps=12)
        for _ in range(4):
            device.work()
        for _ in range(6):
            device.add(JobPriority("b", head_start=head_start), steps=12)
        assert device.finish(video) == 0
        ends.add(device.now)
    assert len(ends) == 1


def test_whole_calls_of_another_tenant_take_only_their_share_from_sampler_steps():
    device = Simulated()
    video = device.add(JobPriority("a"), steps=8)
    for _ in range(30):
        device.add(JobPriority("b"), stage_id="x.optical_flow")
    assert device.finish(video) <= 8


def test_a_tenant_owes_nothing_for_an_idle_device_and_saves_nothing_up():
    device = Simulated()
    device.finish(device.add(JobPriority("a"), steps=100))
    device.add(JobPriority("b"), steps=100)
    device.finish(device.add(JobPriority("a"), steps=10))
    assert 9 <= device.served["b"] <= 11


def test_joining_the_steps_of_another_tenant_brings_a_limited_lead():
    device = Simulated(together=8)
    video = device.add(JobPriority("a"), steps=50)
    for _ in range(7):
        device.add(JobPriority("b"), steps=50)
    device.finish(video)
    assert 7 < device.served["b"] - device.served["a"] <= MIN_UNFAIR_SECONDS + 7


@pytest.mark.parametrize("head_start", [-3600, 0, 3600])
def test_a_short_call_overtakes_a_long_one_of_its_priority(head_start):
    device = Simulated()
    device.add(JobPriority(head_start=head_start), steps=50)
    device.work()
    assert device.finish(device.add(JobPriority(head_start=head_start), steps=4)) == 0


def test_equal_calls_keep_their_order_while_all_weights_are_loaded():
    device = Simulated()
    calls = [device.add(stage_id=stage_id) for stage_id in PLACES * 2]
    device.finish(calls[-1])
    assert device.ended == calls


@pytest.mark.parametrize("is_shared", [False, True])
def test_only_a_shared_device_waits_for_the_next_call_before_it_turns_to_a_batch(is_shared):
    history = charge(History(), Call(JobPriority(), 0), seconds=1, now=1)
    device = Device(is_shared)
    batch = [Call(BATCH, 0)]
    assert choose(batch, history, device, now=1)[0] == ([] if is_shared else batch)
    assert choose(batch, history, device, now=1 + LINGER_SECONDS)[0] == batch


def test_no_weights_are_moved_for_as_long_as_that_takes_while_the_last_jobs_next_call_is_prepared():
    served = Call(JobPriority(), 0)
    _, history = choose([served], History(), Device(True), now=0)
    history = charge(history, served, seconds=1, now=1)
    other = [Call(JobPriority(), 0, stage_id="y.denoiser")]
    device = Device(True, frozenset({"y.denoiser"}), move_seconds=10)
    assert choose(other, history, device, now=5)[0] == other
    device = Device(True, device.unloaded, move_seconds=10, preparing=(served.job,))
    assert choose(other, history, device, now=5)[0] == []
    assert choose(other, history, device, now=11 + LINGER_SECONDS)[0] == other


def test_an_interactive_call_ends_the_round_of_a_batch_at_once():
    device = Simulated(move_seconds=2)
    device.add(BATCH, steps=50)
    device.work()
    other = device.add(stage_id="y.denoiser")
    device.work()
    assert device.ended == [other]


@pytest.mark.parametrize("tenants", ["aa", "ab"])
def test_requests_that_alternate_between_two_models_move_few_weights(tenants):
    device = Simulated(move_seconds=5)
    for _ in range(10):
        device.add(JobPriority(tenants[0]), stage_id="x.denoiser", steps=4)
        device.add(JobPriority(tenants[1]), stage_id="y.denoiser", steps=4)
    while device.calls:
        device.work()
    assert len(device.loaded) - 1 <= 3


def test_two_long_calls_let_a_third_stage_in_and_spend_little_time_on_moves():
    device = Simulated(move_seconds=10)
    long = device.add(stage_id="x.denoiser", steps=20, seconds=35)
    device.add(stage_id="x.denoiser_2", steps=20, seconds=35)
    device.finish(device.add(stage_id="x.text_encoder"))
    assert device.now < 7 * 35
    device.finish(long)
    assert 10 * len(device.loaded) < 0.12 * device.now


def test_a_priority_keeps_other_stages_out_no_longer_than_its_head_start():
    device = Simulated(move_seconds=1)
    device.add(JobPriority(head_start=72), steps=500)
    device.finish(device.add(stage_id="x.text_encoder"))
    assert 72 < device.now < 76


@pytest.mark.parametrize("weight", [0.25, 4])
def test_a_job_is_interrupted_after_half_a_second_of_lead_whatever_its_weight(weight):
    calls = running, waiting = Call(JobPriority("a", weight), 0), Call(JobPriority("b"), 0)
    for seconds, expected in ((0.4, running), (0.6, waiting)):
        history = charge(History(), running, seconds=seconds, now=1)
        assert choose(calls, history, Device(), now=1)[0][0] is expected


@pytest.mark.parametrize("weight", [0.25, 4])
def test_a_tenant_joins_steps_and_rounds_up_to_30_seconds_of_lead_whatever_its_weight(weight):
    ahead = Call(JobPriority("a", weight), 0)
    behind = Call(JobPriority("b"), 0, stage_id="y.denoiser")
    for device in (Device(), Device(True, frozenset({behind.stage_id}))):
        for seconds, joins in ((29, True), (31, False)):
            history = charge(History(round=Round("x")), Call(ahead.priority, 0), seconds=seconds, now=0)
            assert (ahead in choose([ahead, behind], history, device, now=5)[0]) == joins


def test_a_tenant_has_a_lead_of_its_own_in_each_class():
    videos = [Call(JobPriority(tenant), 0) for tenant in "ab"]
    lines = [Call(JobPriority(tenant, job_class=JobClass.BATCH), 0) for tenant in "ab"]
    history = History()
    for call, seconds in ((lines[0], 20), (videos[0], 50), (videos[1], 60)):
        history = charge(history, call, seconds=seconds, now=1)
    chosen, history = choose(videos, history, Device(), now=1)
    assert chosen == videos
    assert choose(lines, history, Device(), now=1)[0] == lines[::-1]


def test_of_equally_served_tenants_the_one_with_the_oldest_call_goes_first():
    calls = [Call(JobPriority(tenant), since) for tenant, since in (("a", 1), ("b", 2), ("b", 0))]
    assert choose(calls, History(), Device(), now=3)[0] == calls[::-1]


def test_a_shared_step_takes_no_more_jobs_than_its_round_has_room_for():
    calls = [Call(JobPriority(), since) for since in range(4)]
    other = Call(JobPriority(), 4, stage_id="y.denoiser")
    device = Device(True, frozenset({other.stage_id}), jobs_per_round=3)
    assert choose([*calls, other], History(), device, now=5)[0] == calls[:3]
