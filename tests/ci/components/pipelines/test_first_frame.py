"""Another model makes the image that a video begins with."""

from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodeMoved
from aiprod_components.errors import InvalidRequestError
from aiprod_components.local import LocalStages, NoProgress, best_device, run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.plan import cost_of, describe, fill, identify
from aiprod_components.values import InputImage, Video, VideoShape
from deployments.jobs.work import task_graph_of, tasks_from_text, tasks_to_text
from tests.support.bodies import picture

FAMILY = make_family("miniature").without_audio()
PAINTER = replace(FAMILY, name="painter-1.5", sampling=replace(FAMILY.sampling, num_inference_steps=2))
ELSEWHERE = make_family("h3", url="http://127.0.0.1:1/v1", engine="sglang")  # which is never asked
FAMILIES = {family.name: family for family in (FAMILY, PAINTER, ELSEWHERE)}
ASKED = {"pipeline": "ti2vid_one_stage", "prompt": "a red ball", "height": 32, "width": 32, "num_inference_steps": 2, "seed": 3}


def plan_of(**fields: Any) -> Any:
    return plan_video(parse_request({**ASKED, "num_frames": 5, **fields}, family=FAMILY), family=FAMILY, families=FAMILIES)


class BothStages:
    """The stages of both families, by the place of their steps."""

    def __init__(self) -> None:
        self._stages = LocalStages(FAMILY, device=best_device())
        self.taken: Counter[str] = Counter()

    def __getitem__(self, place: str) -> Any:
        family, _, stage = place.rpartition(".")
        self.taken[family] += 1
        return self._stages[stage]


def test_a_video_begins_with_the_other_models_image() -> None:
    stages, plan = BothStages(), plan_of(first_frame_model=PAINTER.name)
    still = parse_request({"prompt": ASKED["prompt"], "seed": 3, "num_frames": 1, "height": 32, "width": 32}, family=PAINTER).plan(PAINTER)
    made = run_plan(plan, stages=stages)
    assert stages.taken == {PAINTER.name: len(still.steps), "": len(plan.steps) - len(still.steps)}
    picture = run_plan(still, stages=stages)
    given = plan_of(image={"picture": InputImage(picture.data)})
    assert made.frames_digest == run_plan(given, stages=stages).frames_digest
    assert cost_of(plan) == pytest.approx(cost_of(still) + cost_of(given))


def test_its_steps_are_planned_counted_and_found_again_as_the_other_models() -> None:
    plan = plan_of(first_frame_model=PAINTER.name)
    families = {step["name"]: step.get("family") for step in describe(plan)["steps"]}
    assert families["still"] == families["still_draft"] == PAINTER.name and families["draft"] is families["video"] is None
    tasks = {task.step: task.deployment for task in tasks_from_text(FAMILY.name, tasks_to_text(task_graph_of(plan)))}
    assert (tasks["still"], tasks["video"]) == ("painter-1.5.vae_decoder", "miniature.vae_decoder")
    before, after = (identify(plan, fingerprint="f", own={"painter-1.5.denoiser": own}) for own in ("old", "new"))
    assert {name for name in before if before[name] == after[name]} == {"still_prompt", "prompt"}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"first_frame_model": "dall"}, r"first_frame_model 'dall'.*miniature, painter-1.5, h3"),
        ({"first_frame_model": "h3"}, "first_frame_model h3 makes no images"),
        (
            {"first_frame_model": "painter-1.5", "image": {"picture": InputImage(b"")}},
            r"first_frame_model.*given already",
        ),
    ],
)
def test_what_cannot_be_is_refused(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidRequestError, match=message):
        plan_of(**fields)


def test_things_in_the_other_models_image_follow_tracks() -> None:
    asked = {"prompt": "a red ball", "height": 128, "width": 128, "num_frames": 9, "tracks": [[[0, 30, 64], [8, 100, 64]]]}
    request = parse_request({**asked, "first_frame_model": PAINTER.name}, family=FAMILY)
    calls = [step.call for step in plan_video(request, family=FAMILY, families=FAMILIES).steps]
    moved = next(call for call in calls if isinstance(call, EncodeMoved))
    still = {"still": Video(picture(), VideoShape(1, 30, 40, 1.0), "", "image/png")}
    encoder = LocalStages(FAMILY, device=best_device())["vae_encoder"]
    given = replace(moved, picture=InputImage(picture()))
    assert encoder.run(fill(moved, still), NoProgress()).video.equal(encoder.run(given, NoProgress()).video)
