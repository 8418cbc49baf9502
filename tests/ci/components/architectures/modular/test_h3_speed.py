"""MiniMax-H3's fused blocks, skipped passes and tiny decoder, beside diffusers' own pipeline."""

from itertools import pairwise

import pytest
import torch
from diffusers.modular_pipelines.minimax_h3 import MiniMaxH3ImageReference

from aiprod_components.calibration import calibrate
from aiprod_components.devices.detection import CPU
from aiprod_components.local import NoProgress
from aiprod_components.plan import fill
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of
from tests.support.components.architectures.modular.original import BODY, load_original, run_original
from tests.support.components.models.taehv import differ_by_rounding, write_taehv
from tests.support.parameters import slow_but
from tests.support.skipping import replacing_results, table_of, write_tables
from tests.support.small_videos import run_steps

ROUNDING = 1e-5  # of float32, with sums in another order
PICTURE = pattern(96).crop((0, 0, 96, 64))
# The workflow, our fields, and diffusers' inputs.
TASKS = {
    "text": ("fl2va", {}, {}),
    "frames": ("fl2va", {"input_reference": sent(PICTURE), "last_frame": sent(PICTURE)}, {"image": PICTURE, "last_image": PICTURE}),
    "references": ("ref2va", {"reference_images": [sent(PICTURE)]}, {"references": [MiniMaxH3ImageReference(PICTURE)]}),
}
SKIPPED = "cc--c-"
FAST = BODY | {"num_inference_steps": len(SKIPPED), "acceleration": "regular"}


@pytest.fixture(scope="module")
def original(h3):
    return load_original(h3)


@pytest.fixture(scope="module")
def fast(h3, tmp_path_factory):
    folder = tmp_path_factory.mktemp("fast")
    return Served(h3, magnitudes=write_tables(folder / "tables.json", table_of(SKIPPED)), tiny_decoder=write_taehv(folder, "taeh3"))


def resumed_after_every_step(denoiser, call):
    state = denoiser.start(call)
    while state.done < state.total:
        (state,) = denoiser.step([state])
        state = denoiser.resume(denoiser.start(call), denoiser.save_checkpoint(state))
    return denoiser.finish(state)


def assert_near(made, expected):
    assert all(distance(each, expected[name]) < ROUNDING for name, each in made.open(CPU).items())


@pytest.mark.parametrize("task", slow_but(TASKS, "frames"))
def test_the_default_path_is_within_rounding_of_diffusers(task, h3, original):
    workflow, fields, inputs = TASKS[task]
    model = Served(h3, workflow=workflow)
    made = run_steps(model.read(**BODY | fields).plan, model.stages)
    expected = run_original(original, **inputs)
    assert_near(made["draft"], expected)
    assert distance(made["sound"].samples, expected["audio"]) < ROUNDING
    assert not torch.equal(made["draft"].open(CPU)["latents"], expected["latents"]), "the blocks are not fused"


def test_a_skipped_pass_adds_what_the_blocks_added_last_also_after_resuming(fast, original):
    first, *_, last = original.transformer.transformer_blocks
    with replacing_results(first, last, [SKIPPED], streams={0: "hidden_states"}):
        expected = run_original(original, num_inference_steps=len(SKIPPED) + 1)
    call = draft_of(fast, **FAST)
    assert call.left_out == "3 of 6 passes"
    denoiser = fast.stages["denoiser"]
    assert_near(whole := denoiser.run(call, NoProgress()), expected)
    assert torch.equal(resumed_after_every_step(denoiser, call).data, whole.data)


def test_the_block_cache_adds_what_the_later_blocks_added_also_after_resuming(h3, original):
    _, second, *others = original.transformer.transformer_blocks
    with replacing_results(second, (second, *others)[-1], ["c---"], streams={0: "hidden_states"}):
        expected = run_original(original, num_inference_steps=5)
    cached = Served(h3, cache=1e9)  # skips whenever it remembers
    call, denoiser = draft_of(cached, **BODY | {"num_inference_steps": 4}), cached.stages["denoiser"]
    assert_near(whole := denoiser.run(call, NoProgress()), expected)
    assert torch.equal(resumed_after_every_step(denoiser, call).data, whole.data)
    assert "cache" in cached.family.sharing_error("denoiser")


def test_a_threshold_below_every_change_changes_no_bit(h3, fast):
    call = draft_of(fast, **BODY)
    careful, plain = (each.stages["denoiser"].run(call, NoProgress()) for each in (Served(h3, cache=1e-9), fast))
    assert torch.equal(careful.data, plain.data)


@pytest.mark.slow
def test_a_fast_video_and_its_last_preview_come_from_the_tiny_decoder(fast):
    denoiser = fast.stages["denoiser"]
    after = denoiser.start(draft_of(fast, **FAST))
    while after.done < after.total:
        before = after
        (after,) = denoiser.step([before])
    plan = fast.read(**FAST).plan
    results = run_steps(plan, fast.stages)
    decoding = fill(plan.steps[-1].call, results)
    frames = torch.cat([*fast.stages["vae_decoder"].frames(decoding, NoProgress())], dim=1)[0]
    assert decoding.left_out and frames.shape == (124, 64, 96, 3)
    assert differ_by_rounding(denoiser.preview(before, after)[[0, -1]], frames[[0, -1]])


@pytest.mark.slow
def test_a_table_is_calibrated_from_what_the_blocks_of_diffusers_add(served, original):
    first, *_, last = original.transformer.transformer_blocks
    entered, sizes = [], []
    with (
        first.register_forward_pre_hook(lambda _, args: entered.append(args[0])),
        last.register_forward_hook(lambda _, __, made: sizes.append((made - entered[-1]).norm(dim=-1))),
    ):
        run_original(original)
    table = calibrate([served().read(**BODY).plan], served().family, device=CPU)
    expected = [1.0, *(float((now / then).mean()) for then, now in pairwise(sizes))]
    assert table.conditional == pytest.approx(expected, abs=1e-5)  # a table has five digits
