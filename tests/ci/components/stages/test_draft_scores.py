"""Of several drafts the denoiser picks the one that it would believe, and another is made only where none is good enough."""

from dataclasses import replace
from typing import Any, cast

import pytest
import torch

from aiprod.training.miniature.dataset import render_clips
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.calls import ChooseByReward, ChooseDraft, DecodeVideo, Denoise, EncodePrompt
from aiprod_components.errors import CancelledError
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.pipelines import parse_request
from aiprod_components.tensors import Latents, PromptEmbeds
from aiprod_components.values import Video, VideoShape
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress

FAMILY = make_family("miniature")


@pytest.fixture(scope="module")
def stages() -> LocalStages:
    return LocalStages(FAMILY, device=torch.device("cpu"))


@pytest.fixture(scope="module")
def choice(stages: LocalStages) -> ChooseDraft:
    """Between a square that melts into a star, a clean square, and one of another colour than was asked for."""
    looks = (("square", "red"), ("star", "red"), ("square", "blue"))
    scenes = [Scene((SceneObject(shape, colour, "big", "moves right", "slowly", (-0.2, 0.0)),), "navy") for shape, colour in looks]
    with torch.inference_mode():
        clean, star, blue = cast(VideoVAE, FAMILY.load("vae")).encode(to_unit(render_clips(scenes, num_frames=33, size=64))).split(1)
    melting = torch.cat([clean[:, :, :4], star[:, :, 4:]], dim=2)
    prompt = stages["text_encoder"].run(EncodePrompt("a big red square slowly moves right on a navy background", None), NoProgress())
    return ChooseDraft(prompt, tuple(map(Latents, (melting, clean, blue))), VideoShape(33, 64, 64, 16.0))


def test_a_clean_draft_is_better_than_one_that_melts_or_shows_something_else(stages: LocalStages, choice: ChooseDraft) -> None:
    best = StageThread("denoiser").submit_task(Task(choice, lambda: stages["denoiser"], progress=CallProgress())).result()
    assert torch.equal(best.video, cast(Latents, choice.drafts[1]).video) and 0.8 < best.score <= 1


def test_a_cancelled_choice_ends_after_one_pass(stages: LocalStages, choice: ChooseDraft) -> None:
    progress = CallProgress()
    progress.stop()
    with pytest.raises(CancelledError, match="after step 1 of 6"):
        stages["denoiser"].run(choice, progress)


@pytest.mark.parametrize("family", [FAMILY, FAMILY.without_reward()], ids=["reward", "denoiser"])
def test_a_video_says_when_no_draft_was_good_enough(stages: LocalStages, family: Family) -> None:
    asked = {"prompt": "a red ball", "pipeline": "ti2vid_one_stage", "height": 64, "width": 64, "num_frames": 9, "num_inference_steps": 2}
    video = run_plan(parse_request({**asked, "quality_threshold": 1}, family=family).plan(family), stages=stages)
    assert video.quality < 1 and f"the best has {video.quality:.2f}" in video.findings[-1].text


class Scripted:
    """Stands for all stages: the drafts get these scores one after the other."""

    def __init__(self, *scores: float) -> None:
        self.scores, self.ran = list(scores), list[str]()

    def __getitem__(self, name: str) -> "Scripted":
        return self

    def run(self, call: Any, progress: Any) -> Any:
        self.ran.append(type(call).__name__)
        match call:
            case EncodePrompt():
                return PromptEmbeds(torch.zeros(1, 1, 1), torch.ones(1, 1, dtype=torch.bool))
            case ChooseByReward():
                return max((replace(d, score=self.scores.pop(0)) if d.score is None else d for d in call.drafts), key=lambda d: d.score)
            case DecodeVideo():
                return Video(b"", call.video, "", quality=call.drafts[0].score)
            case _:
                return Latents(torch.zeros(1, 64, 1, 1, 1))


@pytest.mark.parametrize(("scores", "drafts"), [((0.9, 0.1), 2), ((0.2, 0.4, 0.9), 3), ((0.2, 0.4, 0.3), 3)])
def test_one_more_draft_is_made_where_none_is_good_enough(scores: tuple[float, ...], drafts: int) -> None:
    stages = Scripted(*scores)
    request = parse_request({"prompt": "a red ball", "best_of": 2, "quality_threshold": 0.8}, family=FAMILY)
    video = run_plan(request.plan(FAMILY), stages=cast(Any, stages))
    assert (sum(name.startswith(Denoise.__name__) for name in stages.ran), video.quality) == (drafts, max(scores))
