"""The miniature's reward model prefers clean drafts; weights without one leave the choice to the denoiser."""

import shutil
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest
import torch

from aiprod.training.miniature.dataset import render_clips
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.calls import ChooseByReward
from aiprod_components.errors import CancelledError
from aiprod_components.local import NoProgress
from aiprod_components.media.frames import to_unit
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import stages_of
from aiprod_components.stages.reward import Reward
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape
from deployments.replica.progress import CallProgress

FAMILY, VIDEO = make_family("miniature"), VideoShape(17, 64, 64, 16.0)


@pytest.fixture(scope="module")
def stage() -> Reward:
    return Reward(FAMILY, device=torch.device("cpu"))


@pytest.fixture(scope="module")
def drafts() -> dict[str, Latents]:
    scenes = [Scene((SceneObject(shape, "red", "big", "moves right", "slowly", (-0.2, 0.0)),), "navy") for shape in ("square", "star")]
    square, star = render_clips(scenes, num_frames=VIDEO.num_frames, size=64)
    empty = square[:, :1, :1].expand_as(square)
    clips = {"melting": torch.cat([square[:9], star[9:]]), "clean": square, "vanishing": torch.cat([square[:9], empty[9:]]), "empty": empty}
    with torch.inference_mode():
        latents = cast(VideoVAE, FAMILY.load("vae")).encode(to_unit(torch.stack(list(clips.values()))))
    return dict(zip(clips, map(Latents, latents.split(1)), strict=True))


def test_the_clean_draft_is_chosen_with_a_high_score(stage: Reward, drafts: dict[str, Latents]) -> None:
    best = stage.run(ChooseByReward("a square", tuple(drafts.values()), VIDEO), NoProgress())
    assert best.video is drafts["clean"].video and best.score > 0.8


@pytest.mark.parametrize("name", ["melting", "vanishing", "empty"])
def test_a_faulty_draft_has_a_low_score(stage: Reward, drafts: dict[str, Latents], name: str) -> None:
    assert stage.run(ChooseByReward("a square", (drafts[name],), VIDEO), NoProgress()).score < 0.5


def test_a_draft_that_has_a_score_keeps_it(stage: Reward, drafts: dict[str, Latents]) -> None:
    judged = replace(drafts["empty"], score=1.0)
    assert stage.run(ChooseByReward("a square", (judged, drafts["clean"]), VIDEO), NoProgress()) is judged


@pytest.mark.parametrize("video", [VideoShape(1, 16, 16, 16.0), VideoShape(5, 128, 16, 16.0), VideoShape(9, 16, 128, 8.0)])
def test_drafts_of_any_shape_get_a_score(stage: Reward, video: VideoShape) -> None:
    draft = Latents(torch.zeros(1, 64, video.num_frames // 4 + 1, video.height // 16, video.width // 16))
    assert 0 <= stage.run(ChooseByReward("a square", (draft,), video), NoProgress()).score <= 1


def test_a_cancelled_choice_ends_within_the_first_draft(stage: Reward, drafts: dict[str, Latents]) -> None:
    progress = CallProgress()
    progress.stop()
    with pytest.raises(CancelledError, match="after step 1 of"):
        stage.run(ChooseByReward("a square", tuple(drafts.values()), VIDEO), progress)


def test_weights_without_a_reward_model_have_no_such_stage_and_the_denoiser_chooses(tmp_path: Path) -> None:
    shutil.copytree(SHIPPED_WEIGHTS, tmp_path, ignore=shutil.ignore_patterns("reward.*"), dirs_exist_ok=True)
    family = make_family("miniature", weights=str(tmp_path))
    steps = parse_request({"prompt": "a ball", "best_of": 2}, family=family).plan(family).steps
    assert "reward" not in stages_of(family) and [step.stage_id for step in steps if step.name == "best"] == ["denoiser"]
