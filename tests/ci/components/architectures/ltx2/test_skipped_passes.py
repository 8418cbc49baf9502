"""LTX-2 skips the passes that its plans say, for video and audio."""

from contextlib import closing
from dataclasses import replace

import pytest
import torch

from aiprod_components.calibration import calibrate
from aiprod_components.local import NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from tests.support.components.architectures.diffusers.ranks import WatchedTurn, dividing_thread, wait_until_idle
from tests.support.components.architectures.diffusers.steps import stored
from tests.support.components.architectures.ltx2.counting import CPU, Counting
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.parallel import PROMPT, REQUESTS, TOLERANCE, latents_apart
from tests.support.components.architectures.ltx2.rank_processes import RankProcess
from tests.support.parameters import slow_but
from tests.support.skipping import replacing_results, table_of

PATTERN = "c--c-"
FAST = {"steps": 5, "acceleration": "regular"}


def counting(folder_of, *patterns, **options):
    family = family_of(folder_of("2.3"), variant="dev", precision="float32", **options)
    return Counting(replace(family, magnitudes=(table_of(*patterns),)))


@pytest.fixture(scope="module")
def ltx2(folder_of):
    """Its conditional and unconditional passes are skipped in different steps."""
    return counting(folder_of, PATTERN, "c-c--")


@pytest.mark.parametrize("reference", slow_but([False, True], False))
def test_a_skipped_pass_adds_the_last_residuals_and_computes_no_block(reference, folder_of):
    ltx2 = counting(folder_of, PATTERN, PATTERN, reference=reference)
    blocks = ltx2.transformer.transformer_blocks
    # A step has three batches: the two prompts, the perturbed pass and the isolated one.
    with replacing_results(blocks[0], blocks[-1], [PATTERN] * 3, streams={0: "hidden_states", 1: "audio_hidden_states"}):
        expected = ltx2.run(steps=5)
    ltx2.runs.clear()
    assert latents_apart(ltx2.run(**FAST), expected) == 0
    assert set(ltx2.runs.values()) == {2 * 3}
    assert ltx2.call(**FAST).left_out == "12 of 20 passes"


def resumed(stage, call):
    state = stage.start(call)
    while state.done < state.total:
        (state,) = stage.step([stage.resume(stage.start(call), stored(stage.save_checkpoint(state)))])
    return stage.finish(state)


@pytest.mark.slow
def test_ranks_skip_as_one_process_does_also_when_a_video_changes_them(ltx2):
    calls = [ltx2.call(seed, **FAST) for seed in range(2)]
    alone = [ltx2.stage.run(call, NoProgress()) for call in calls]
    with closing(make_stage("denoiser", ltx2.family, device=CPU, ranks=Ranks(2, RankProcess, 60.0))) as shared:
        assert latents_apart(resumed(shared, calls[0]), alone[0]) < TOLERANCE
        thread = dividing_thread(shared)
        first, second = (WatchedTurn(call, shared) for call in calls)
        first.after[1] = lambda: thread.submit_task(second)
        thread.submit_task(first)
        made = [turn.future.result(120) for turn in (first, second)]
        wait_until_idle(thread)
    assert max(map(latents_apart, made, alone, strict=True)) < TOLERANCE


@pytest.mark.slow
def test_a_table_is_calibrated_for_both_prompts(ltx2):
    plan = parse_request(PROMPT | REQUESTS["text"] | {"num_inference_steps": 3}, family=ltx2.family).plan(ltx2.family)
    table = calibrate([plan], ltx2.family, device=torch.device("cpu"))
    assert table.steps == 3 and table.is_guided and table.conditional != table.unconditional
