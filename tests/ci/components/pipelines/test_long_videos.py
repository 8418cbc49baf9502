"""Videos that are made in chunks, with the shipped weights: no jump where chunks join, and what was there stays as it is."""

from dataclasses import replace
from typing import Any

import pytest
import torch
from torch import Tensor

from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.vae_decoder import VAEDecoder
from aiprod_components.calls import DecodeClip, DecodeVideo
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import fill, identify
from tests.support.parameters import slow_but
from tests.support.threads import torch_threads

FAMILY = make_family("miniature")
PROMPT = "a big red ball moves right slowly on a black background"
JOINS = (33, 57)  # the first frames that the second and the third chunk show


class Frames:
    """Makes the raw frames of videos, each step of an identity once."""

    def __init__(self) -> None:
        self._stages = LocalStages(FAMILY, device=torch.device("cpu"))
        self._known: dict[str, Any] = {}
        self._last: set[str] = set()  # the identities of the last video
        self.steps: set[str] = set()  # that the last video did not share with the one before it

    def of(self, request: VideoRequest) -> Tensor:
        plan = request.plan(FAMILY)
        known = identify(plan, fingerprint="weights")
        self.steps = {name for name, identity in known.items() if identity not in self._last}
        self._last = set(known.values())
        results: dict[str, Any] = {}
        for step in plan.steps[:-1]:
            if known[step.name] not in self._known:
                self._known[known[step.name]] = self._stages[step.call.stage].run(fill(step.call, results), NoProgress())
            results[step.name] = self._known[known[step.name]]
        decoder, last = self._stages["vae_decoder"], fill(plan.steps[-1].call, results)
        assert isinstance(decoder, VAEDecoder) and isinstance(last, DecodeVideo)
        with torch.inference_mode():
            return torch.cat(list(decoder.frames(last, NoProgress())), dim=1)[0].float()


FRAMES = Frames()


def request_of(**record: Any) -> VideoRequest:
    return parse_request({"pipeline": "distilled", "prompt": PROMPT, "seed": 5, **record}, family=FAMILY)


def changes(frames: Tensor) -> Tensor:
    """How much changes from each frame to the next."""
    return (frames[1:] - frames[:-1]).abs().mean(dim=(1, 2, 3))


@pytest.mark.parametrize(
    ("prompt", "num_frames"),
    [
        ("a big red ball bounces quickly on a black background", 41),
        pytest.param("a small white star spins slowly on a navy background", 61, marks=pytest.mark.slow),
    ],
)
@pytest.mark.slow
def test_chunks_move_on_as_one(prompt: str, num_frames: int):
    steps = changes(FRAMES.of(request_of(prompt=prompt, num_frames=num_frames)))
    joins = [join - 1 for join in JOINS if join < num_frames]
    elsewhere = [step for place, step in enumerate(steps.tolist()) if place not in joins]
    assert len(steps) == num_frames - 1 and max(elsewhere) > 0
    assert steps[joins].max() <= 1.1 * max(elsewhere)


def test_frames_between_frames_leave_the_others_as_they_were():
    plain, doubled = (FRAMES.of(request_of(num_frames=9, double_frame_rate=double)) for double in (False, True))
    assert (len(plain), len(doubled)) == (9, 17)
    error = (doubled[::2] - plain).square().mean()
    other = (doubled[2::2] - plain[:-1]).square().mean()  # a frame too late
    assert 0 < error < other / 2


@pytest.mark.parametrize("double", slow_but([False, True], True), ids=["at its rate", "at twice its rate"])
def test_the_frames_that_were_there_stay_to_the_last_byte_and_the_new_ones_go_on_from_them(double: bool):
    source = request_of(num_frames=9, double_frame_rate=double)
    short = FRAMES.of(source)
    long = FRAMES.of(extend_request(source, prompt=PROMPT, num_frames=8, family=FAMILY))
    assert "draft_2" in FRAMES.steps and not {"draft", "refined"} & FRAMES.steps
    kept = 17 if double else 9
    assert (len(short), len(long)) == (kept, kept + (16 if double else 8))
    assert torch.equal(long[:kept], short)
    steps = changes(long)
    assert 0 < steps[kept - 1] <= 1.5 * torch.cat([steps[: kept - 1], steps[kept:]]).max()


def with_room(decoded_bytes: int) -> Family:
    return replace(FAMILY, chaining=replace(FAMILY.chaining, decoded_bytes=decoded_bytes))


@pytest.mark.slow
@pytest.mark.parametrize("pipeline", ["distilled", "ti2vid_one_stage"])
@torch_threads(1)
def test_chunks_that_are_decoded_once_give_the_frames_of_those_that_are_decoded_twice(pipeline: str):
    steps = {} if pipeline == "distilled" else {"num_inference_steps": 2}
    source = request_of(pipeline=pipeline, num_frames=9, height=64, width=64, **steps)
    longer = extend_request(extend_request(source, prompt=PROMPT, num_frames=4, family=FAMILY), prompt=PROMPT, num_frames=4, family=FAMILY)
    plans = [longer.plan(with_room(size)) for size in (0, 600_000, 2**20)]  # the first chunk takes 552,960 bytes, the second 491,520
    assert [sum(isinstance(step.call, DecodeClip) for step in plan.steps) for plan in plans] == [0, 1, 2]
    stages = LocalStages(FAMILY, device=torch.device("cpu"))
    assert len({run_plan(plan, stages=stages).frames_digest for plan in plans}) == 1


def test_a_long_video_at_twice_its_rate_finds_all_chunks_of_the_plain_one():
    plain, doubled = (request_of(num_frames=81, double_frame_rate=double).plan(FAMILY) for double in (False, True))
    before, after = (identify(plan, fingerprint="weights") for plan in (plain, doubled))
    assert [name for name in before if before[name] != after[name]] == ["video"]
