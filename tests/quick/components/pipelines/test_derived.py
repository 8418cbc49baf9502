"""A finished video is carried on, or made anew with other words: its settings stay, and where it is carried on its frames do."""

from typing import Any, cast

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.calls import DecodeClip, DecodeVideo, Denoise, EncodeTail
from aiprod_components.errors import InvalidMediaError, InvalidRequestError
from aiprod_components.pipelines import parse_request, pipelines_of
from aiprod_components.pipelines.request.derived import extend_request, remix_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Ref, identify
from aiprod_components.values import Footage, InputImage
from tests.support.bodies import footage
from tests.support.components.pipelines.planning import calls_of, needed
from tests.support.wording import mentions

FAMILY = make_family("miniature")
WHOLE = ("sound", "video")  # steps whose result is that of all parts
PROMPT = "a big red ball moves right slowly on a black background"
NEXT = "a big blue ball moves left slowly on a black background"
NEEDED = needed(97)


def request_of(pipeline: str = "distilled", **fields: Any) -> VideoRequest:
    return parse_request({"pipeline": pipeline, "prompt": PROMPT, "seed": 5, **NEEDED.get(pipeline, {}), **fields}, family=FAMILY)


def carried_on(request: VideoRequest, *, frames: int = 24, prompt: str = NEXT) -> VideoRequest:
    return extend_request(request, prompt=prompt, num_frames=frames, family=FAMILY)


def identities(request: VideoRequest) -> dict[str, str]:
    return identify(request.plan(FAMILY), fingerprint="weights")


@pytest.mark.parametrize("length", [9, 13, 33, 37, 57], ids=lambda length: f"{length} frames")
@pytest.mark.parametrize("pipeline", [name for name, request in pipelines_of(FAMILY).items() if "extends" in request.model_fields])
def test_what_is_carried_on_keeps_every_step_but_the_last(pipeline: str, length: int):
    source = request_of(pipeline, num_frames=length)
    longer = carried_on(source)
    before, after = identities(source), identities(longer)
    assert {name: after[name] for name in before if name not in WHOLE} == {n: known for n, known in before.items() if n not in WHOLE}
    assert after["video"] != before["video"] and longer.num_frames == length + 24


@pytest.mark.parametrize(
    "fields", [{"double_frame_rate": True}, {"image": {"picture": InputImage(b"p")}}, {"next_prompts": ["a star"]}], ids=str
)
def test_whatever_was_asked_of_the_first_part_is_kept(fields: dict[str, Any]):
    source = request_of("ti2vid_two_stages", num_frames=57, guidance_scale=2.5, **fields)
    before, after = identities(source), identities(carried_on(source))
    assert all(after[name] == known for name, known in before.items() if name not in WHOLE)


def test_the_new_part_shows_the_new_prompt_and_the_first_the_old_ones():
    source = request_of(num_frames=57, next_prompts=["a star"])
    calls = calls_of(carried_on(source, frames=48).plan(FAMILY))
    prompts = [calls[calls[f"draft{suffix}"].prompt_embeds.step].prompt for suffix in ("", "_2", "_3", "_4")]
    assert prompts == [PROMPT, "a star", NEXT, NEXT]


def test_the_first_new_chunk_begins_with_the_end_of_the_last_old_one_however_short_that_is():
    source = request_of(num_frames=41)  # chunks of 33 and 17 frames
    calls = calls_of(carried_on(source, frames=48).plan(FAMILY))
    assert [calls[name].video.num_frames for name in ("draft", "draft_2", "draft_3", "draft_4")] == [33, 17, 33, 33]
    assert calls["draft_tail_3"] == EncodeTail(Ref("draft_2"), calls["draft_2"].video, 3)
    assert calls["frames_2"] == DecodeClip(Ref("refined_2"), calls["refined_2"].video, 9, 9)
    assert calls["refined_tail_3"].clip == Ref("frames_2")
    assert calls["draft_tail_4"].video == calls["draft_3"].video
    video = cast(DecodeVideo, calls["video"])
    assert (len(video.clips), video.video.num_frames, video.overlap) == (4, 89, 9)


def test_an_extension_can_be_carried_on_like_any_video():
    source = request_of(num_frames=17)
    twice = carried_on(carried_on(source), frames=50, prompt="a star")
    assert (twice.num_frames, twice.extends) == (17 + 24 + 48, (17, 41))
    before, after = identities(carried_on(source)), identities(twice)
    assert all(after[name] == known for name, known in before.items() if name not in WHOLE)
    assert [chunk.num_frames for chunk in drafts(twice)] == [17, 33, 33, 33]


def drafts(request: VideoRequest) -> list[Any]:
    return [call.video for call in calls_of(request.plan(FAMILY)).values() if isinstance(call, Denoise)]


def test_a_video_that_was_carried_on_is_another_than_one_that_was_asked_for_at_once():
    longer, at_once = carried_on(request_of(num_frames=17)), request_of(num_frames=41, next_prompts=[NEXT])
    assert identities(longer)["draft"] != identities(at_once)["draft"]


@pytest.mark.parametrize(("asked", "added"), [(4, 4), (7, 4), (27, 24), (208, 208)])
def test_what_is_added_is_rounded_down_to_the_family_s_grid(asked: int, added: int):
    longer = carried_on(request_of(), frames=asked)
    longer.plan(FAMILY)
    assert longer.num_frames == 33 + added


@pytest.mark.parametrize(
    ("fields", "frames", "field", "message"),
    [
        ({}, 3, "num_frames", "4 to 208 ... got 3"),
        ({}, 0, "num_frames", "must be 4 to 208 more"),
        ({}, -8, "num_frames", "must be 4 to 208 more"),
        ({}, 212, "num_frames", "4 to 208 ... got 212"),
        ({"num_frames": 241}, 4, "num_frames", "as long as miniature makes one"),
        ({"num_frames": 1}, 24, "extends", "last 9 frames ... only 1"),
        ({"num_frames": 5}, 24, "extends", "choose one of 9 frames or more"),
    ],
)
def test_what_cannot_be_added_is_refused_with_the_way_out(fields: dict[str, Any], frames: int, field: str, message: str):
    with pytest.raises(InvalidRequestError) as caught:
        carried_on(request_of(**fields), frames=frames).plan(FAMILY)
    assert caught.value.field == field and mentions(caught.value.message, message)


@pytest.mark.parametrize("derive", [carried_on, remix_request])
@pytest.mark.parametrize("prompt", ["", " \n"])
def test_a_prompt_that_is_none_is_refused_as_such(derive: Any, prompt: str):
    with pytest.raises(InvalidRequestError) as caught:
        derive(request_of(), prompt=prompt)
    assert caught.value.field == "prompt"


def test_a_prompt_that_is_too_long_is_refused_as_such():
    with pytest.raises(InvalidRequestError, match="prompt must be at most 500 bytes"):
        carried_on(request_of(), prompt="x" * 501)


@pytest.mark.parametrize("extends", [[30], [33, 33], [37, 33], [65], [69], [-3]], ids=str)
def test_lengths_that_no_videos_can_have_had_are_refused(extends: list[int]):
    with pytest.raises(InvalidRequestError) as caught:
        request_of(num_frames=65, extends=extends).plan(FAMILY)
    assert caught.value.field == "extends"


def test_a_reference_that_ends_too_early_for_more_is_named():
    source = request_of("ic_lora", reference_video={"footage": Footage(footage(num_frames=33))})
    with pytest.raises(InvalidMediaError, match=r"reference_video.*3\.56 s.*longer video"):
        carried_on(source).plan(FAMILY)


def test_a_remix_is_the_same_but_for_its_words():
    source = request_of("ti2vid_two_stages", num_frames=57, next_prompts=["a star"], image={"picture": InputImage(b"p")}, guidance_scale=2)
    remixed = remix_request(source, prompt=NEXT)
    assert (remixed.prompt, remixed.next_prompts) == (NEXT, ())
    assert {**dict(remixed), "prompt": PROMPT, "next_prompts": ("a star",)} == dict(source)
    before, after = calls_of(source.plan(FAMILY)), calls_of(remixed.plan(FAMILY))
    assert before["draft"] == after["draft"] and before["prompt"] != after["prompt"]
