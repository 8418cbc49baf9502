"""Ranks on gloo that divide the tokens or the guidance of a model draw what one process draws."""

import jaxtyping
import pytest
import torch

from aiprod_components.architectures.diffusers import network
from aiprod_components.architectures.diffusers.sequence import shard_tokens
from aiprod_components.errors import ConfigError
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.ranks import ROUNDING, WatchedTurn, dividing_thread, on_ranks, wait_until_idle

# A model for each class of transformers that can be divided so, and for each of Wan's kinds of input.
BY_TOKENS = ("wan-2.2-5b", "wan-2.2-a14b-i2v", "wan-flf2v", "wan-vace", "skyreels-v2-i2v")
BY_PASSES = (
    *("wan-2.2-a14b", "wan-vace", "skyreels-v2", "hunyuan-video-1.5", "qwen-image"),
    *("flux-2-klein-base", "ltx-video-0.9.1", "cogvideox-1.5", "mochi", "kandinsky-5-i2v"),
)
CASES = [*((name, "sequence") for name in BY_TOKENS), *((name, "guidance") for name in BY_PASSES)]
QUICK = (("wan-2.2-5b", "sequence"), ("wan-2.2-a14b", "guidance"))


@pytest.mark.parametrize(("name", "parallel"), [pytest.param(*case, marks=() if case in QUICK else pytest.mark.slow) for case in CASES])
def test_two_ranks_draw_what_one_process_draws(name, parallel, folder_of):
    served = Served(folder_of(name), parallel=parallel)
    odd = 3 * served.family.grid.space  # 27 tokens
    shape = {"size": f"{odd}x{odd}", "num_frames": 9} if parallel == "sequence" else {}
    with on_ranks(served.family) as shared:
        for call in (draft_of(served, steps=3, guidance_scale=4, **shape), draft_of(served, steps=2, guidance_scale=1)):
            assert distance(drawn(shared, call), drawn(served.stages["denoiser"], call)) < ROUNDING


def test_a_transformer_that_a_failed_load_has_left_can_be_shared_again(folder_of, monkeypatch):
    monkeypatch.setattr(network, "shard_tokens", lambda *given: [shard_tokens(*given), shard_tokens(*given)][-1])
    served = Served(folder_of("wan-2.2-5b"), parallel="sequence")
    call = draft_of(served, steps=2)
    with on_ranks(served.family) as shared:
        assert distance(drawn(shared, call), drawn(served.stages["denoiser"], call)) < ROUNDING


def test_a_video_gives_a_rank_to_another_and_both_end_as_in_one_process(folder_of):
    served = Served(folder_of("wan-2.2-5b"))
    calls = draft_of(served, steps=8, guidance_scale=4), draft_of(served, steps=2, prompt="a boat")
    with on_ranks(served.family) as shared:
        thread, second = dividing_thread(shared), WatchedTurn(calls[1], shared)
        first = WatchedTurn(calls[0], shared, after={2: lambda: thread.submit_task(second)})
        made = [thread.submit_task(first).result(60), second.future.result(60)]
        wait_until_idle(thread)
    assert first.sizes[:3] == [2, 2, 1] and second.steps_on[0] == range(1, 2)
    for latents, call in zip(made, calls, strict=True):
        assert distance(latents_in(latents), drawn(served.stages["denoiser"], call)) < ROUNDING


def test_with_guidance_each_rank_computes_one_pass(folder_of):
    served, passes = Served(folder_of("wan-2.1"), parallel="guidance"), []
    with on_ranks(served.family) as shared:
        shared._transformers.modules["transformer"].register_forward_hook(lambda *_: passes.append(1))
        drawn(shared, draft_of(served, steps=5))
    assert len(passes) == 5


@pytest.mark.parametrize("parallel", ["sequence", pytest.param("guidance", marks=pytest.mark.slow)])
def test_a_rank_that_runs_out_of_memory_between_two_exchanges_fails_that_request_alone(parallel, folder_of):
    def fill(_, args):
        if args[0].shape[1] > 8:
            raise torch.OutOfMemoryError("no room")

    served, thread = Served(folder_of("wan-2.1"), parallel=parallel), StageThread("denoiser")
    calls = draft_of(served, steps=3), draft_of(served, size="96x96")
    with on_ranks(served.family) as shared:
        shared._transformers.modules["transformer"].blocks[0].ffn.register_forward_pre_hook(fill)
        small, large = [thread.submit_task(Task(call, lambda: shared, progress=CallProgress(count_step=lambda: None))) for call in calls]
        assert isinstance(large.exception(), torch.OutOfMemoryError)
        assert distance(latents_in(small.result()), drawn(served.stages["denoiser"], calls[0])) < ROUNDING
        assert torch.equal(drawn(shared, calls[0]), latents_in(small.result())) and shared.failure is None


@pytest.mark.slow
def test_compiled_blocks_go_with_ranks(folder_of, monkeypatch):
    monkeypatch.setattr(jaxtyping.config, "jaxtyping_disable", True)  # the tests' checks of shapes cannot be captured
    served = Served(folder_of("wan-2.1"))
    call = draft_of(served, steps=2)
    with on_ranks(Served(folder_of("wan-2.1"), compile=True).family) as shared:
        assert distance(drawn(shared, call), drawn(served.stages["denoiser"], call)) < ROUNDING


@pytest.mark.parametrize(
    ("name", "args", "said"),
    [
        ("flux-dev", {}, "ranks.*neither.*FLUX.1 dev"),
        ("qwen-image", {"parallel": "sequence"}, "parallel: sequence is for Wan and SkyReels"),
        ("qwen-image", {"parallel": "both"}, "parallel: both is for Wan and SkyReels"),
        ("wan-2.1", {"cache": 0.1}, "cache and ranks do not go together"),
    ],
)
def test_what_a_model_cannot_do_is_refused_at_start(name, args, said, folder_of):
    with pytest.raises(ConfigError, match=said):
        on_ranks(Served(folder_of(name), **args).family)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("parallel", "said"),
    [("guidance", "there are 3; take 2"), ("sequence", "heads cannot be shared by 3 ranks"), ("both", "3; take an even")],
)
def test_three_ranks_are_refused(parallel, said, folder_of):
    with pytest.raises(ConfigError, match=said):
        on_ranks(Served(folder_of("wan-2.1"), parallel=parallel).family, 3)
