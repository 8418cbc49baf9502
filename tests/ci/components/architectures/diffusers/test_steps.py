"""Requests for diffusers' models are preempted, offloaded to RAM, checkpointed and batched, and still make the same frames."""

import gc
import weakref

import pytest
import torch
from torch.utils._pytree import tree_leaves

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.network import Transformers
from aiprod_components.errors import ConfigError
from aiprod_components.local import NoProgress
from aiprod_components.stages import make_stage
from aiprod_components.stages.offloaded_state import OffloadedState
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from deployments.scheduling.job_priority import JobPriority
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.steps import ROUNDING, passes_through, stored
from tests.support.parameters import slow_but


def two_drafts(served, **fields):
    return [draft_of(served, **fields), draft_of(served, prompt="a very blue square turns", seed=8, **fields)]


@pytest.mark.parametrize("name", slow_but(MODELS | VARIANTS, "wan-dmd", "cogvideox"))
def test_requests_that_take_turns_and_go_on_from_stored_states_give_the_uninterrupted_latents(name, folder_of):
    """`test_parity.py` and `test_published.py` hold the uninterrupted ones against diffusers."""
    served = Served(folder_of(name))
    denoiser, calls = served.stages["denoiser"], two_drafts(served)
    passes = passes_through(denoiser)
    expected, needed = [drawn(denoiser, call) for call in calls], len(passes)
    states = [denoiser.start(call) for call in calls]
    while states[0].done < states[0].total:
        states = [denoiser.resume(denoiser.start(state.call), stored(denoiser.save_checkpoint(state))) for state in states]
        states = [denoiser.step([OffloadedState(state).restore()])[0] for state in states]
    assert all(torch.equal(latents_in(denoiser.finish(state)), each) for state, each in zip(states, expected, strict=True))
    assert len(passes) == 2 * needed, "no pass is computed twice"


@pytest.mark.parametrize("name", one_of_each_class("wan-2.2-5b", "kandinsky-5", turn=0))
def test_requests_of_one_shape_share_their_passes(name, folder_of):
    served = Served(folder_of(name))
    denoiser, calls = served.stages["denoiser"], two_drafts(served)
    passes = passes_through(denoiser)
    expected, alone = [drawn(denoiser, call) for call in calls], passes[-1]
    states = [denoiser.start(call) for call in calls]
    while states[0].done < states[0].total:
        states = denoiser.step(states)
    assert passes[-1] == (2 * alone if served.family.transformer_layout.can_batch else alone)
    assert all(distance(latents_in(denoiser.finish(state)), each) < ROUNDING for state, each in zip(states, expected, strict=True))


def test_both_passes_of_a_wan_step_reach_the_transformers_at_once(folder_of, monkeypatch):
    served = Served(folder_of("wan-2.2-5b"))
    steps = []
    predict = Transformers.predict
    monkeypatch.setattr(Transformers, "predict", lambda self, passes: steps.append(passes) or predict(self, passes))
    drawn(served.stages["denoiser"], draft_of(served, steps=2, input_reference=sent(pattern(served.side))))
    differing = [[name for name, value in first.kwargs.items() if value is not second.kwargs[name]] for first, second in steps]
    assert differing == [["encoder_hidden_states"]] * 2


def test_a_batch_may_have_requests_on_both_sides_of_the_boundary(folder_of):
    served = Served(folder_of("wan-2.2-a14b"))
    denoiser, calls = served.stages["denoiser"], [draft_of(served, boundary_ratio=ratio, guidance_scale_2=2) for ratio in (0, 1)]
    states = [denoiser.start(call) for call in calls]
    for _ in range(4):
        states = denoiser.step(states)
    assert all(torch.equal(latents_in(denoiser.finish(state)), drawn(denoiser, state.call)) for state in states)


def test_an_urgent_request_does_not_wait_for_the_end_of_a_long_one(folder_of):
    served, thread, order = Served(folder_of("wan-2.1")), StageThread("denoiser"), []
    denoiser, short = served.stages["denoiser"], draft_of(served, steps=2, num_frames=1)

    def count_long():
        order.append("long")
        if len(order) == 3:
            progress = CallProgress(count_step=lambda: order.append("short"))
            thread.submit_task(Task(short, lambda: denoiser, progress=progress, priority=JobPriority(head_start=3600)))

    thread.submit_task(Task(draft_of(served, steps=12), lambda: denoiser, progress=CallProgress(count_step=count_long))).result()
    assert order[:6] == ["long", "long", "long", "short", "short", "long"]


def test_a_step_leaves_no_tensors_for_the_garbage_collector(folder_of):
    served = Served(folder_of("wan-2.1"))
    denoiser = served.stages["denoiser"]
    state = denoiser.start(draft_of(served))
    gc.disable()
    try:
        (state,) = denoiser.step([state])
        first = [weakref.ref(leaf) for leaf in tree_leaves(state.carried) if isinstance(leaf, torch.Tensor) and leaf.ndim == 5]
        for _ in range(2):  # UniPC remembers two
            (state,) = denoiser.step([state])
        assert first and not any(each() is not None for each in first)
    finally:
        gc.enable()


@pytest.mark.parametrize("name", one_of_each_class("wan-vace", turn=1))
def test_with_a_cache_latents_do_not_depend_on_other_requests(name, folder_of):
    plain, served = Served(folder_of(name)), Served(folder_of(name), cache=1e9)  # skips whenever it remembers
    denoiser, (call, other) = served.stages["denoiser"], two_drafts(served)
    alone = drawn(denoiser, call)
    drawn(denoiser, other)
    states = [denoiser.start(each) for each in (other, call)]
    while states[0].done < states[0].total:
        states = denoiser.step(states)
    assert torch.equal(latents_in(denoiser.finish(states[1])), alone)
    exact = drawn(plain.stages["denoiser"], call)
    transformer = next(iter(denoiser._transformers.modules.values()))
    has_others = sum(len(getattr(transformer, each)) for each in served.family.transformer_layout.blocks) > 1
    assert torch.equal(alone, exact) != has_others
    assert torch.equal(drawn(Served(folder_of(name), cache=1e-9).stages["denoiser"], call), exact), "nothing is that near"


@pytest.mark.parametrize("name", one_of_each_class("wan-2.2-a14b", turn=2))
def test_with_a_cache_a_request_goes_on_from_each_stored_state_as_uninterrupted(name, folder_of):
    served = Served(folder_of(name), cache=1e9)  # skips whenever it remembers
    denoiser = served.stages["denoiser"]
    call = draft_of(served)
    state = denoiser.start(call)
    while state.done < state.total:
        resumed = denoiser.resume(denoiser.start(call), stored(denoiser.save_checkpoint(state)))
        assert resumed.done == state.done and resumed.block_cache.keys() == state.block_cache.keys()
        (state,) = denoiser.step([OffloadedState(resumed).restore()])
    assert torch.equal(latents_in(denoiser.finish(state)), drawn(denoiser, call))


@pytest.mark.parametrize("name", one_of_each_class("wan-vace", turn=6))
def test_the_cache_adds_what_the_skipped_blocks_added(name, folder_of):
    """A pass that is asked again gives its own result again."""
    served = Served(folder_of(name), cache=0.01)
    denoiser = served.stages["denoiser"]
    begun = denoiser.start(draft_of(served))
    (first,) = denoiser.step([begun])
    (again,) = denoiser.step([type(begun)(**vars(begun) | {"block_cache": first.block_cache, "pass_inputs": first.pass_inputs})])
    assert all(again.block_cache[place] is computed for place, computed in first.block_cache.items())
    assert distance(again.carried["stepped"][0], first.carried["stepped"][0]) < ROUNDING


SPLITS = [{}, {"boundary_ratio": 0}, {"boundary_ratio": 1}, {"sampler": "lcm"}, {"sigmas": [1, 0.9, 0.5, 0], "num_inference_steps": None}]


@pytest.mark.parametrize(
    ("name", "precision"), [("wan-2.2-a14b", "float32"), pytest.param("wan-2.2-a14b-i2v", "float8", marks=pytest.mark.slow)]
)
def test_two_pools_make_the_frames_of_one_denoiser(name, precision, folder_of):
    one, two = (Served(folder_of(name), precision=precision, split=split) for split in (False, True))
    for split in SPLITS:
        fields = {"num_inference_steps": 5, "input_reference": sent(pattern(one.side)) if "i2v" in name else None} | split
        assert two.make(**fields) == one.make(**fields), fields
    assert [list(two.stages[stage]._transformers.modules) for stage in ("denoiser", "denoiser_2")] == [["transformer"], ["transformer_2"]]


def test_each_pool_is_priced_by_its_own_steps(folder_of):
    """Wan's own code gives the first transformer 26 of the 40 steps."""
    served = Served(folder_of("wan-2.2-a14b"), split=True)
    plan = served.read().plan
    assert [(step.name, step.stage_id, plan.work_of(step).network_calls) for step in plan.steps[1:3]] == [
        ("draft_high", "denoiser", 2 * 26),
        ("draft", "denoiser_2", 2 * 14),
    ]
    assert make_stage("denoiser", served.family, device=CPU).start(draft_of(served, steps=40)).total == 26


def test_one_transformer_cannot_be_split(folder_of):
    with pytest.raises(ConfigError, match="split needs two transformers"):
        make_family("wan", weights=str(folder_of("wan-2.1")), split=True)


@pytest.mark.parametrize("name", one_of_each_class("wan-2.2-a14b-i2v", turn=0))
def test_a_prepared_call_gives_the_same_latents(name, folder_of):
    served = Served(folder_of(name))
    denoiser = served.stages["denoiser"]
    references = {"reference_images": [sent(pattern(served.side))]} if name == "wan-vace" else {}
    call = draft_of(served, steps=2, **references)
    assert denoiser.prepared_bytes(call) > 0
    assert torch.equal(drawn(denoiser, denoiser.prepare(call, NoProgress())), drawn(denoiser, call))
