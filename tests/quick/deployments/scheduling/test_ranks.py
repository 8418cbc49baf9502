"""The rule that divides a replica's ranks among its calls, on a simulated group."""

import math
import random
from collections import Counter
from dataclasses import dataclass, field

import pytest

from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes
from deployments.scheduling.job_priority import JobClass, JobPriority
from deployments.scheduling.policy import charge
from deployments.scheduling.ranks import assign_ranks, divide_ranks
from deployments.scheduling.state import History


@dataclass(eq=False)
class Video:
    """A call whose step takes `step` seconds on one rank, and an eighth of that on eight."""

    since: float = 0.0
    steps: int = 40
    step: float = 8.0
    due: float = math.inf
    min_ranks: int = 1
    priority: JobPriority = field(default_factory=JobPriority)
    stage_id: str = "wan.denoiser"
    ranks: range = range(0)
    is_computing: bool = False
    ended: float = math.inf
    rank_seconds: float = 0.0

    @property
    def job(self):
        return self

    @property
    def expected_seconds(self):
        return self.steps * self.step / 8


def sizes(*videos):
    found = dict(divide_ranks(videos, History(), count=8, now=1.0))
    return [found.get(video, 0) for video in videos]


def simulate(videos, *, until=math.inf):
    """Run the videos on eight ranks, and check that no rank takes two steps at once."""
    events, present, history = {video: video.since for video in videos}, [], History()
    while events and (now := min(events.values())) < until:
        for video in [video for video, at in events.items() if at == now]:
            del events[video]
            if not video.is_computing:
                present.append(video)
                continue
            video.is_computing = False
            video.steps -= 1
            video.rank_seconds += video.step
            history = charge(history, video, seconds=video.step / 8, now=now)
            if not video.steps:
                video.ended = now
                present.remove(video)
        starting, history = assign_ranks(present, history, count=8, now=now) if present else ([], history)
        for video, ranks in starting:
            assert len(ranks) >= video.min_ranks and ranks.start % len(ranks) == 0
            video.ranks, video.is_computing = ranks, True
            events[video] = now + video.step / len(ranks)
        assert max(Counter(rank for video in present if video.is_computing for rank in video.ranks).values(), default=1) == 1


@pytest.mark.parametrize(("count", "expected"), [(1, (1,)), (2, (1, 2)), (5, (1, 5)), (8, (1, 2, 4, 8)), (12, (1, 3, 6, 12))])
def test_a_group_divides_by_halving(count, expected):
    assert subgroup_sizes(count) == expected


@pytest.mark.parametrize("expected", [[8], [4, 4], [4, 2, 2], [2, 2, 2, 1, 1], [1] * 8, [1] * 8 + [0]])
def test_a_lone_video_has_all_ranks_and_several_divide_them(expected):
    assert sizes(*(Video(since=number / 100) for number in range(len(expected)))) == expected


def test_no_video_gets_fewer_than_its_fewest():
    assert sizes(*(Video(since=number / 100, min_ranks=3) for number in range(3))) == [4, 4, 0]


def test_tenants_divide_the_ranks_by_weight_whatever_they_ask_for():
    many = [Video(since=number / 100, priority=JobPriority("many")) for number in range(7)]
    assert sizes(Video(priority=JobPriority("one")), *many) == [4, 1, 1, 1, 1, 0, 0, 0]
    assert sizes(Video(priority=JobPriority("one")), Video(due=2.0, priority=JobPriority("late"))) == [4, 4]
    heavy = [Video(since=number / 100, priority=JobPriority("heavy", weight=3)) for number in range(3)]
    assert sizes(Video(priority=JobPriority("one")), *heavy) == [2, 2, 2, 2]


def test_more_tenants_than_ranks_take_turns():
    videos = [Video(steps=1000, priority=JobPriority(str(number))) for number in range(12)]
    simulate(videos, until=1200)
    assert [video.rank_seconds for video in videos] == pytest.approx([8 * 1200 / 12] * 12, rel=0.03)


def test_a_deadline_is_met_that_one_rank_would_miss():
    others, urgent = [Video() for _ in range(8)], Video(since=20, due=20 + 150)  # 320 s on one rank
    simulate([*others, urgent])
    assert 20 + 80 < urgent.ended <= urgent.due  # and it has left ranks to the others


def test_a_lost_deadline_does_not_take_the_ranks_that_another_needs():
    assert sizes(Video(due=10), Video(due=120), Video()) == [4, 4, 0]


def test_a_batch_gives_way_after_its_step():
    batch, video = Video(priority=JobPriority(job_class=JobClass.BATCH)), Video(since=2.5)
    simulate([batch, video])
    assert (video.ended, batch.ended) == (3 + 40, 80)


@pytest.mark.parametrize("seed", range(5))
def test_every_video_ends_and_few_ranks_are_idle(seed):
    draw = random.Random(seed)
    videos = [
        Video(
            since=draw.uniform(0, 100),
            steps=draw.randint(5, 20),
            step=draw.choice([4.0, 8.0]),
            due=draw.choice([math.inf, draw.uniform(0, 300)]),
            min_ranks=draw.choice([1, 1, 1, 2]),
            priority=JobPriority(draw.choice("abc")),
        )
        for _ in range(30)
    ]
    work = sum(video.steps * video.step for video in videos)
    simulate(videos)
    assert max(video.ended for video in videos) - min(video.since for video in videos) < 1.25 * work / 8


@pytest.mark.parametrize(("left", "expected"), [(401, 1), (399, 2), (101, 4), (99, 8), (39, 8)])
def test_a_video_gets_the_fewest_ranks_that_take_four_fifths_of_its_time(left, expected):
    others = [Video() for _ in range(8)]
    assert sizes(*others, Video(due=1 + left))[-1] == expected  # 320 s on one rank


def test_the_earlier_of_two_deadlines_gets_the_ranks():
    assert sizes(Video(due=90), Video(due=60)) == [0, 8]


def test_videos_stay_on_their_ranks_and_a_new_one_takes_the_idle_ones():
    old, new = Video(ranks=range(4, 8)), Video()
    for videos in ([old, new], [new, old]):
        starting, _ = assign_ranks(videos, History(), count=8, now=1)
        assert dict(starting) == {old: range(4, 8), new: range(4)}


def test_a_tenant_owes_nothing_for_ranks_that_it_had_alone():
    early, late = (Video(since, 1000, min_ranks=8, priority=JobPriority(str(since))) for since in (0, 50))
    simulate([early, late], until=90)
    assert late.rank_seconds == pytest.approx(8 * 40 / 2, abs=late.step)
