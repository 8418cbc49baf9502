"""The planner divides a step as the ranks do, with each value of `parallel`. The cases are those of docs/tuning/performance.md."""

import pytest

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.rehearsal.operations import Operation
from aiprod.capacity.rehearsal.runner import StageNeeds
from aiprod.capacity.timing.exchanges import Parallelism, TransformerSizes, vote_seconds
from aiprod_components.calls import Sample
from aiprod_components.families.division import ParallelConfig
from aiprod_components.plan import Ref, Work
from aiprod_components.values import VideoShape

CARD = find_gpu("H100")
NEEDS = StageNeeds(0, 0, {Operation(10**19, 0, "linear"): 1})  # hours, beside which orders and launches vanish


def seconds(parallel, *, heads, ranks, passes, blocks=0):
    call = Sample(Ref("prompt"), VideoShape(81, 720, 1280, 16.0), num_inference_steps=10, guidance_scale=passes, passes=passes, seed=0)
    sharing = Parallelism(ParallelConfig(parallel, heads), TransformerSizes(blocks, token_bytes=10_240))
    return sharing.seconds(call, Work(10 * passes, 75_600, 0), NEEDS, CARD, ranks=ranks)


@pytest.mark.parametrize(
    ("parallel", "sizes"), [("sequence", (2, 3, 4, 6)), ("guidance", (2,)), ("both", (2, 4, 6, 8)), ("auto", (2, 3, 4, 6, 8))]
)
def test_twelve_heads_allow_these_groups(parallel, sizes):
    assert Parallelism(ParallelConfig(parallel, 12)).rank_counts == sizes


@pytest.mark.parametrize(
    ("parallel", "ranks", "guided", "unguided"),
    [("sequence", 4, 4, 4), ("guidance", 2, 2, 1), ("both", 4, 4, 4), ("both", 8, 8, 4), ("auto", 8, 8, 4)],
)
def test_halves_speed_up_only_steps_with_two_passes(parallel, ranks, guided, unguided):
    gains = [NEEDS.seconds(CARD) / seconds(parallel, heads=12, ranks=ranks, passes=passes) for passes in (2, 1)]
    assert gains == pytest.approx([guided, unguided], rel=1e-3)


def test_two_ranks_that_divide_the_passes_exchange_no_tokens():
    def exchanging(parallel):
        return seconds(parallel, heads=40, ranks=2, passes=2, blocks=40) - seconds(parallel, heads=40, ranks=2, passes=2)

    assert exchanging("both") == 0 < exchanging("sequence") == exchanging("auto")


@pytest.mark.parametrize(("ranks", "measured"), [(2, 0.9e-3), (4, 2.5e-3), (8, 7.2e-3)])
def test_a_vote_takes_each_rank_its_share_of_the_measured_cpu_time(ranks, measured):
    assert vote_seconds(ranks) == pytest.approx(measured / ranks, rel=0.1)


@pytest.mark.parametrize(("audio_bytes", "has_graphs", "launches"), [(0, False, 97), (4096, False, 193), (4096, True, 2 * 193)])
def test_a_small_pass_takes_one_vote_and_the_launches_of_its_exchanges(audio_bytes, has_graphs, launches):
    call = Sample(Ref("prompt"), VideoShape(9, 64, 64, 16.0), num_inference_steps=10, guidance_scale=1, passes=1, seed=0)
    sharing = Parallelism(ParallelConfig("sequence", 32), TransformerSizes(48, 8192, audio_bytes), has_graphs)
    once, twice = (sharing.seconds(call, Work(passes, 64, 0), StageNeeds(0, 0), CARD, ranks=8) for passes in (10, 20))
    assert (twice - once) / 10 == pytest.approx(0.9e-3 + launches * 225e-6)
