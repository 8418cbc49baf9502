"""Ranks on gloo divide the tokens of MiniMax-H3, and end within rounding of one process."""

import os
import shutil
from concurrent.futures import wait
from dataclasses import replace

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.calls import Pause
from aiprod_components.calls.skips import Skips
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import ConfigError
from aiprod_components.local import NoProgress
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.components.architectures.diffusers.ranks import ROUNDING, WatchedTurn, dividing_thread, on_ranks, wait_until_idle
from tests.support.components.architectures.modular import comfy_files as comfy
from tests.support.components.architectures.modular.references import as_fields, clip, moving, still, voice
from tests.support.single_files import write_int8

SOON = 240  # seconds, on a busy machine


@pytest.fixture(scope="module")
def with_lora(h3, tmp_path_factory):
    folder = shutil.copytree(h3, tmp_path_factory.mktemp("h3") / "model", copy_function=os.link)
    write_lora(folder / "loras/style.safetensors", make_family("it", weights=str(folder)))
    return folder


def with_skips(call, *steps):
    return replace(call, schedule=replace(call.schedule, skips=Skips(steps)))


def assert_as_alone(model, call, made):
    expected = model.stages["denoiser"].run(call, NoProgress()).open(CPU)
    assert all(distance(each, expected[name]) < ROUNDING for name, each in made.open(CPU).items())


@pytest.mark.parametrize(("workflow", "field", "reference"), [("fl2va", "last_frame", False), ("ref2va", "reference_images", True)])
def test_each_rank_computes_half_of_the_tokens(workflow, field, reference, h3):
    model = Served(h3, workflow=workflow, reference=reference)
    image = sent(pattern(64))
    fields = {field: [image] if field == "reference_images" else image}
    calls = [draft_of(model, prompt=prompt, **fields) for prompt in ("a", "ab")]  # an even and an odd number of tokens
    with on_ranks(model.family) as shared:
        transformer = shared.rank_group.local.transformer
        whole, own = [], []
        transformer.norm_out.register_forward_pre_hook(lambda _, args: whole.append(args[0].shape[1]))
        transformer.transformer_blocks[0].register_forward_pre_hook(lambda _, args: own.append(args[0].shape[1]))
        for call in calls:
            assert_as_alone(model, call, shared.run(call, NoProgress()))
    assert own == [(each + 1) // 2 for each in whole] and {each % 2 for each in whole} == {0, 1}


def test_loras_drafts_and_skipped_passes_move_with_their_videos(with_lora):
    model = Served(with_lora)
    calls = [
        with_skips(draft_of(model, steps=16), 1, 2, 3, 5, 6, 7, 8, 10, 11, 12, 13),
        draft_of(model, steps=4, loras=[{"name": "style", "scale": 0.7}]),
        Pause(draft_of(model, steps=9, prompt="a boat"), 3),
    ]
    with on_ranks(model.family) as shared:
        thread = dividing_thread(shared)
        first, *others = turns = [WatchedTurn(call, shared) for call in calls]
        first.after[1] = lambda: [thread.submit_task(turn) for turn in others]
        thread.submit_task(first)
        assert not wait([turn.future for turn in turns], SOON).not_done
        wait_until_idle(thread)
    for turn in turns:
        assert_as_alone(model, turn.call, turn.future.result())
    assert set(first.sizes) == {1, 2}


def test_ranks_share_a_pruned_transformer_in_int8_with_references_and_skipped_passes(h3, tmp_path):
    file, _ = write_int8(tmp_path, comfy.pruned_weights(h3 / "transformer_ref"), comfy.is_in_int8)
    model = Served(h3, workflow="ref2va", transformer=file)
    references = as_fields({"reference_images": [still()], "reference_videos": [clip(moving(22))], "reference_sounds": [voice(1)]})
    call = with_skips(draft_of(model, steps=5, **references), 1, 3)
    with on_ranks(model.family) as shared:
        assert_as_alone(model, call, shared.run(call, NoProgress()))


def test_ranks_that_cannot_divide_the_heads_are_refused(served):
    with pytest.raises(ConfigError, match="2 attention heads cannot be shared by 3 ranks"), on_ranks(served().family, 3):
        pass
