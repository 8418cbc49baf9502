"""A span of a video is made anew and the rest stays, with the shipped weights; the span's borders are those of latent frames."""

from functools import cache
from typing import Any

import pytest
import torch

from aiprod.training.miniature.world.render import render_frames
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.calls import Denoise, EncodeFootage
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.media.footage import check_footage
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.plan import Plan, fill
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage, VideoShape
from tests.support.components.pipelines.planning import calls_of, filmed

FAMILY = make_family("miniature")
STAGES = LocalStages(FAMILY, device=torch.device("cpu"))
PROMPT = "a big red ball moves right slowly on a black background"
SPAN = {"from_seconds": 0.8, "to_seconds": 1.2}  # frames 12 to 19, which are in latent frames 3 to 5, which are frames 9 to 20


@cache
def clip() -> Footage:
    """Two seconds of the miniature's world, which show the prompt."""
    scene = Scene((SceneObject("ball", "red", "big", "moves right", "slowly", (-0.2, 0.0)),), "black")
    frames = render_frames([scene], num_frames=33, height=64, width=64, frame_rate=16.0)
    return check_footage(encode_mp4(Frames(frames, 16.0)), field="reference_video")


def plan_of(video: Footage | None = None, **fields: Any) -> Plan:
    record = {"pipeline": "retake", "prompt": PROMPT, "seed": 1, "num_inference_steps": 2, "reference_video": {"footage": video or clip()}}
    return parse_request({**record, **SPAN, **fields}, family=FAMILY).plan(FAMILY)


@cache
def encode(call: EncodeFootage) -> Any:
    return STAGES[call.stage].run(call, NoProgress())


def made(plan: Plan, *, last: str = "video") -> dict[str, Any]:
    """The results of a plan's steps up to the `last` one that a test looks at."""
    results: dict[str, Any] = {}
    for step in plan.steps:
        call = fill(step.call, results)
        results[step.name] = encode(call) if isinstance(call, EncodeFootage) else STAGES[call.stage].run(call, NoProgress())
        if step.name == last:
            break
    return results


def parts(call: Denoise) -> list[tuple[int, tuple[int, int] | None]]:
    return [(pin.frame, pin.part) for pin in call.pins]


def test_a_retake_has_the_size_rate_and_length_of_its_video():
    assert calls_of(plan_of())["draft"].video == VideoShape(33, 64, 64, 16.0)
    assert calls_of(plan_of(filmed(96, 64, num_frames=31), to_seconds=0.9))["draft"].video == VideoShape(33, 64, 96, 16.0)
    assert calls_of(plan_of(num_frames=25))["source"] == EncodeFootage(clip(), 0, VideoShape(25, 64, 64, 16.0), None)


@pytest.mark.parametrize(
    ("begin", "end", "held"),
    [
        (0.8, 1.2, [(0, (0, 3)), (21, (6, 9))]),
        (0.0, 0.05, [(1, (1, 9))]),
        (0.0, 0.1, [(5, (2, 9))]),
        (1 / 16, 5 / 16, [(0, (0, 1)), (5, (2, 9))]),
        (1 / 16, 5.1 / 16, [(0, (0, 1)), (9, (3, 9))]),
        (2.0, 33 / 16, [(0, (0, 8))]),
        (0.0, 33 / 16, []),
    ],
)
def test_the_span_is_widened_to_whole_latent_frames(begin: float, end: float, held: list[Any]):
    assert parts(calls_of(plan_of(from_seconds=begin, to_seconds=end))["draft"]) == held


def test_what_lies_outside_of_the_span_stays_and_what_lies_inside_follows_prompt_and_seed():
    first = made(plan_of(), last="draft")
    source, draft = first["source"].video, first["draft"].video
    outside = [0, 1, 2, 6, 7, 8]
    assert torch.equal(draft[:, :, outside], source[:, :, outside])
    assert (draft[:, :, 3:6] != source[:, :, 3:6]).float().mean() > 0.99
    for changed in ({"seed": 2}, {"prompt": "a big blue cube spins quickly on a black background"}):
        other = made(plan_of(**changed), last="draft")
        assert torch.equal(other["draft"].video[:, :, outside], draft[:, :, outside])
        assert (other["draft"].video[:, :, 3:6] - draft[:, :, 3:6]).abs().mean() > 0.01


def test_what_is_made_anew_joins_what_stays():
    frames, was = decode_video(made(plan_of(num_inference_steps=12))["video"].data).float(), decode_video(clip().data).float()
    far = torch.tensor([*range(8), *range(26, 33)])
    assert (frames[far] - was[far]).abs().mean() < 4
    steps = (frames[1:] - frames[:-1]).abs().mean(dim=(1, 2, 3))
    assert max(steps[8], steps[20]) <= 3 * steps.median() + 1


def test_below_strength_1_what_lies_outside_changes_too_but_little():
    results = made(plan_of(reference_video={"footage": clip(), "strength": 0.9}), last="draft")
    source, draft = results["source"].video[:, :, :3], results["draft"].video[:, :, :3]
    assert 0 < (draft - source).square().mean() < 0.2 * source.square().mean()


def test_a_long_video_is_made_anew_chunk_by_chunk():
    calls = calls_of(plan_of(filmed(num_frames=65), from_seconds=30 / 16, to_seconds=40 / 16))
    assert [calls[name].start for name in ("source", "source_2", "source_3")] == [0, 24, 48]
    assert parts(calls["draft"]) == [(0, (0, 8))]
    assert parts(calls["draft_2"]) == [(0, None), (0, (0, 2)), (17, (5, 9))]
    assert parts(calls["draft_3"]) == [(0, None), (0, (0, 5))]


def test_an_extension_of_a_retake_carries_on_from_it():
    record = {"pipeline": "retake", "prompt": PROMPT, "seed": 1, "reference_video": {"footage": clip()}, **SPAN}
    longer = extend_request(parse_request(record, family=FAMILY), prompt="a blue ball", num_frames=24, family=FAMILY)
    calls = calls_of(longer.plan(FAMILY))
    assert "source_2" not in calls and parts(calls["draft_2"]) == [(0, None)]
