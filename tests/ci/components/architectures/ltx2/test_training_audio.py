"""LTX-2 learns the audio of clips together with their video."""

import math
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod.training.data.cache import Cache, Example, default_cache, read_latents
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.finetune.planner import Run, plan_run
from aiprod.training.finetune.run import train_run
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization, audio_tokens_of
from aiprod_components.calls import EncodeAudio
from aiprod_components.errors import AiprodError
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.lora.files import read_lora
from aiprod_components.media.films import scan_video_file
from aiprod_components.values import Footage
from tests.support.aiprod.training.awkward import moving, tone, write
from tests.support.aiprod.training.ranks import losses, train_together
from tests.support.aiprod.training.runs import Killed, Quiet
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.components.architectures.ltx2.runs import CPU, TINY, VIDEO

Planner = Callable[..., Run]
Cached = tuple[Run, list[Example], dict[str, Path]]
OF_VIDEO, OF_AUDIO = {"attn1", "attn2", "ff"}, {"audio_attn1", "audio_attn2", "audio_ff"}


@pytest.fixture(scope="module")
def plan(folder_of: FolderOf, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Planner]:
    """Plans runs on two clips with sound and a muted one."""
    place = tmp_path_factory.mktemp("sound")
    write(place / "clips/high.mp4", moving(17), samples=tone(0.3, 1, pitch=880))
    write(place / "clips/low.mp4", moving(17), samples=tone(0, 1))
    write(place / "clips/quiet/muted.mp4", moving(17))
    usual = TINY | {"weights": str(folder_of("2.3")), "batch": 2, "save_every_seconds": 1e-6, "preservation": {"prompts": []}}

    def planned(folder: Path, clips: str = "clips", **user_settings: Any) -> Run:
        return plan_run(place / clips, usual | user_settings, folder=folder, watcher=Quiet())

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(place / "cache"))
        patch.setenv("AIPROD_DATA", str(place / "data"))
        yield planned


@pytest.fixture(scope="module")
def cached(plan: Planner, tmp_path_factory: pytest.TempPathFactory) -> Cached:
    run = plan(tmp_path_factory.mktemp("run"), preservation={"share": 0}, given={"first_frame": 0.5}, long_clips="beginning")
    cache = Cache(default_cache(), run.family, device=CPU)
    examples = cache.encode_clips(run.used, watch=lambda done: None)
    return run, examples, cache.encode_texts(["", examples[0].caption], watch=lambda done: None)


@pytest.mark.parametrize(
    ("user_settings", "layers"),
    [
        ({}, OF_VIDEO | OF_AUDIO | {"audio_to_video_attn", "video_to_audio_attn"}),
        ({"layers": "video"}, OF_VIDEO),
        ({"layers": "sound"}, OF_AUDIO),
        ({"clips": "clips/quiet"}, OF_VIDEO),
    ],
)
@pytest.mark.slow
def test_every_layer_of_a_group_learns(user_settings: dict[str, Any], layers: set[str], plan: Planner, tmp_path: Path) -> None:
    factors = read_lora(train_run(plan(tmp_path, **user_settings), watcher=Quiet())).factors
    assert {name.split(".")[2] for name in factors} == layers
    assert [name for name, pair in factors.items() if "gate" in name or not pair.up.any()] == []


def test_a_run_on_all_weights_trains_the_audio_and_leaves_the_gates(plan: Planner, tmp_path: Path) -> None:
    run = plan(tmp_path, kind="full")
    trained = replace(run.family, replaced_folders={"transformer": train_run(run, watcher=Quiet())})
    before, after = (family.load("transformer").state_dict() for family in (run.family, trained))
    same = {name for name in before if torch.equal(before[name], after[name])}
    assert set() < {name for name in before if "to_gate_logits" in name} <= same
    assert "audio_proj_out.weight" not in same


@pytest.mark.slow
def test_a_run_on_all_weights_keeps_small_updates(plan: Planner, tmp_path: Path) -> None:
    run = plan(tmp_path, kind="full", stored_as=None, precision="bfloat16", learning_rate=1e-5, steps=2)
    folders = (Path(str(run.recipe.weights)), train_run(run, watcher=Quiet()))
    before, after = (load_file(next(folder.glob("transformer/*.safetensors")))["proj_out.weight"] for folder in folders)
    assert (before.to(after.dtype) != after).float().mean() > 0.9


@pytest.mark.slow
def test_a_run_whose_recipe_does_not_name_trained_as_goes_on_in_bfloat16(plan: Planner, tmp_path: Path) -> None:
    user_settings: dict[str, Any] = {"kind": "full", "stored_as": None, "steps": 2}
    with pytest.raises(Killed):
        train_run(plan(tmp_path, trained_as="bfloat16", **user_settings), watcher=Quiet(1))
    recipe = tmp_path / "recipe.yaml"
    recipe.write_text(re.sub(r"trained_as: .*\n", "", recipe.read_text()))
    (file,) = train_run(plan(tmp_path, **user_settings), watcher=Quiet()).glob("transformer/*.safetensors")
    assert load_file(file)["proj_out.weight"].dtype == torch.bfloat16


def test_cached_audio_is_what_a_server_encodes_of_the_same_clip(cached: Cached) -> None:
    run, (high, low, muted), _ = cached
    call = EncodeAudio(Footage(run.used[0].row.video.read_bytes()), 0.0, VIDEO)
    latents = LocalStages(run.family, device=CPU)["audio_encoder"].run(call, NoProgress()).audio
    served = Normalization.of_audio(cast(LTX2Family, run.family), device=CPU).normalize(audio_tokens_of(latents))
    own, other = ((load_file(str(example.audio))["latents"] - served).abs().mean() for example in (high, low))
    assert own < 0.1 * other and muted.audio is None  # the span reaches the stage in 16 bits


def test_cached_clips_are_written_back_with_their_audio(cached: Cached, tmp_path: Path) -> None:
    run, examples, _ = cached
    Cache(default_cache(), run.family, device=CPU).decode(examples[1:], tmp_path, watch=lambda done: None)
    assert [scan_video_file(file, thumbnail_side=16).has_sound for file in sorted(tmp_path.glob("*.mp4"))] == [True, False]


def test_broken_audio_stops_the_run_by_the_name_of_the_clip(cached: Cached, tmp_path: Path) -> None:
    run, examples, prompts = cached
    save_file({"latents": torch.full((1, 18, 128), math.nan)}, tmp_path / "broken")
    broken = replace(examples[0], audio=tmp_path / "broken")
    with pytest.raises(AiprodError, match=r"audio of high\.mp4.*not finite"):
        FlowLoss(run.recipe, run.family, cast(Any, None), [broken], prompts).errors(0)


@pytest.mark.slow
def test_a_killed_run_with_audio_ends_with_the_same_bytes(plan: Planner, tmp_path: Path) -> None:
    with pytest.raises(Killed):
        train_run(plan(tmp_path / "killed"), watcher=Quiet(3))
    resumed, whole = (train_run(plan(tmp_path / name), watcher=Quiet()) for name in ("killed", "whole"))
    assert resumed.read_bytes() == whole.read_bytes()


@pytest.mark.slow
def test_a_run_whose_recipe_does_not_name_audio_goes_on_without_it(plan: Planner, tmp_path: Path) -> None:
    with pytest.raises(Killed):
        train_run(plan(tmp_path, sound=False), watcher=Quiet(2))
    for file, later in (("recipe.yaml", r"sound: false\n"), ("data.jsonl", r', "with_sound": false')):
        text, found = re.subn(later, "", (tmp_path / file).read_text())
        assert found
        (tmp_path / file).write_text(text)
    resumed, whole = (train_run(run, watcher=Quiet()) for run in (plan(tmp_path), plan(tmp_path / "whole", sound=False)))
    assert resumed.read_bytes() == whole.read_bytes()


@pytest.mark.parametrize(
    ("user_settings", "said"),
    [
        ({"clips": "clips/quiet", "sound": True}, "no clip has audio to train"),
        ({"clips": "clips/quiet", "layers": "both"}, "no clip has audio to train"),
        ({"clips": "clips/quiet", "layers": "sound"}, "muted.mp4 has no audio"),
        ({"sound": False, "layers": "both"}, "learn nothing with sound=false; choose layers=video"),
    ],
)
def test_audio_that_cannot_be_learnt_is_refused(user_settings: dict[str, Any], said: str, plan: Planner, tmp_path: Path) -> None:
    with pytest.raises(AiprodError, match=said):
        plan(tmp_path, **user_settings)


@pytest.mark.slow
@pytest.mark.parametrize("sharded", [False, True])
def test_two_ranks_train_loud_and_muted_clips_as_one_process_does(sharded: bool, plan: Planner, tmp_path: Path) -> None:
    alone, together = (plan(tmp_path / name, steps=10, sharded=sharded) for name in ("one", "two"))
    train_run(alone, watcher=Quiet())
    train_together(together, meeting=tmp_path / "meeting")
    assert losses(together.folder) == pytest.approx(losses(alone.folder), rel=1e-4)


def test_each_span_of_a_longer_clip_is_trained_with_its_own_audio(plan: Planner, tmp_path: Path) -> None:
    write(tmp_path / "longer/a.mp4", moving(22), samples=tone(0, 0.2))  # 33 frames at the trained rate
    run = plan(tmp_path / "run", clips=str(tmp_path / "longer"))
    first, second = Cache(default_cache(), run.family, device=CPU).encode_clips(run.used, watch=lambda done: None)
    assert first.audio is not None and second.audio is not None
    assert not torch.equal(read_latents(first.audio, name="a"), read_latents(second.audio, name="a"))
    assert train_run(run, watcher=Quiet()).is_file()
