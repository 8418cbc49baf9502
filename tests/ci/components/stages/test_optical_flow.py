"""The stage finds where things move in a clip, whatever its size and length, and draws it."""

import pytest
import torch
from torch import Tensor

from aiprod.training.miniature.world.render import Clip, render
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.calls import DrawFlow, EstimateFlow
from aiprod_components.errors import CancelledError
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import optical_flow
from aiprod_components.stages.optical_flow import FlowEstimator, find_hidden
from aiprod_components.tensors import Frames, OpticalFlow
from aiprod_components.values import Footage, Video, VideoShape
from tests.support.components.stages.watching import Counter

FAMILY = make_family("miniature")
RATE = 16.0
SCENE = Scene((SceneObject("star", "yellow", "big", "moves right", "quickly", (-0.2, 0.0)),), "navy", "dots")
LIMIT = 0.5  # pixels: the mean error on things that the weights are trained for


@pytest.fixture(scope="module")
def stage() -> FlowEstimator:
    return FlowEstimator(FAMILY, device=torch.device("cpu"))


def clip_of(scene: Scene = SCENE, *, num_frames: int = 5, height: int = 128, width: int = 128) -> Clip:
    return render([scene], num_frames=num_frames, height=height, width=width, frame_rate=RATE)


def footage_of(clip: Clip) -> Footage:
    return Footage(encode_mp4(Frames(clip.frames, RATE)))


def error_on_things(flow: Tensor, clip: Clip) -> float:
    """The mean end-point error in pixels, on the pixels of things."""
    distance = (flow.float() - clip.flow).norm(dim=2)
    return distance[clip.masks[:, :-1].any(dim=2)].mean().item()


def test_the_motion_of_an_encoded_clip_is_found_from_where_it_is_asked_for(stage: FlowEstimator):
    clip, shape = clip_of(), VideoShape(3, 128, 128, RATE)
    flow = stage.run(EstimateFlow(footage_of(clip), 2, shape), NoProgress())
    assert isinstance(flow, OpticalFlow) and flow.backward is None and flow.hidden is None
    later = Clip(clip.frames[:, 2:], clip.masks[:, 2:], clip.flow[:, 2:], clip.depth[:, 2:], clip.positions, clip.radii, clip.angles)
    assert error_on_things(flow.forward, later) < LIMIT
    finished = Video(footage_of(clip).data, VideoShape(5, 128, 128, RATE), "")
    again = stage.run(EstimateFlow(finished, 2, shape), NoProgress())
    assert isinstance(again, OpticalFlow) and torch.equal(again.forward, flow.forward)


def test_the_way_back_is_the_way_there_and_what_a_thing_covers_is_hidden(stage: FlowEstimator):
    clip = clip_of()
    flow = stage.flow_of(clip.frames, both_ways=True, progress=NoProgress())
    assert flow.backward is not None and flow.hidden is not None
    on_thing = clip.masks[0, 1, 0]
    assert (flow.backward[0, 0].float() + clip.flow[0, 0, :, 64, 42][:, None, None])[:, on_thing].norm(dim=0).mean() < 2 * LIMIT
    # The edge that moves to the right covers dots there.
    covered = ~clip.masks[0, :-1, 0] & clip.masks[0, 1:, 0]
    assert flow.hidden[0][covered].float().mean() > 3 * flow.hidden.float().mean()


def test_hidden_pixels_are_those_from_which_there_is_no_way_back():
    forward, backward = torch.zeros(1, 2, 8, 16), torch.zeros(1, 2, 8, 16)
    forward[:, 0, :, 4:8], backward[:, 0, :, 8:12] = 4, -4  # a thing moves right by its width
    forward[:, 0, :, 14:] = 4  # and another one out of the frame
    hidden = find_hidden(forward, backward)[0]
    assert hidden.any(dim=0).tolist() == hidden.all(dim=0).tolist() == [8 <= x < 12 or x >= 14 for x in range(16)]


@pytest.mark.parametrize(("height", "width"), [(32, 48), (64, 192)])
def test_a_clip_of_any_size_has_a_flow_of_its_size(height: int, width: int, stage: FlowEstimator):
    clip = clip_of(height=height, width=width)
    flow = stage.flow_of(clip.frames, both_ways=False, progress=NoProgress()).forward
    assert flow.shape == clip.flow.shape
    assert error_on_things(flow, clip) < 2 * LIMIT


def test_tiles_and_batches_give_the_flow_of_the_whole(monkeypatch: pytest.MonkeyPatch):
    clip = clip_of(height=128, width=256)
    monkeypatch.setitem(optical_flow.RAFT_CONFIGS, "stand-in", FAMILY.load("raft").config)  # for torchvision's, which alone are tiled
    stage = FlowEstimator(FAMILY, device=torch.device("cpu"))
    whole = stage.flow_of(clip.frames, both_ways=False, progress=NoProgress()).forward
    monkeypatch.setattr(optical_flow, "MAX_TILE_SIDE", 20)
    monkeypatch.setattr(optical_flow, "TILE_OVERLAP", 8)
    monkeypatch.setattr(optical_flow, "MAX_FRAME_PAIRS_PER_BATCH", 3)
    parts = stage.flow_of(clip.frames, both_ways=False, progress=NoProgress()).forward
    assert error_on_things(parts, clip) < error_on_things(whole, clip) + LIMIT / 2


def test_a_cancelled_call_ends_after_a_few_frames(stage: FlowEstimator, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(optical_flow, "MAX_FRAME_PAIRS_PER_BATCH", 1)
    counter = Counter(stop_at=2)
    with pytest.raises(CancelledError):
        stage.flow_of(clip_of().frames, both_ways=False, progress=counter)
    assert counter.seen == [(1, 4), (2, 4)]


def test_a_video_of_the_motion_is_as_long_as_the_clip_and_shows_its_direction():
    clip = clip_of(num_frames=6)
    request = parse_request({"pipeline": "optical_flow", "reference_video": {"footage": footage_of(clip)}}, family=FAMILY)
    video = run_plan(request.plan(FAMILY), stages=LocalStages(FAMILY, device=torch.device("cpu")))
    assert isinstance(video, Video) and video.shape == VideoShape(6, 128, 128, RATE)
    shown = decode_video(video.data)
    assert len(shown) == 6
    red, green, blue = shown[2][clip.masks[0, 2, 0]].float().mean(dim=0).tolist()
    assert red > 60 > 2 * max(green, blue), "right is red"


def test_what_the_next_frame_hides_is_white_in_parts_that_follow_each_other(stage: FlowEstimator):
    still = torch.zeros(1, 2, 2, 32, 32)
    hidden = torch.zeros(1, 2, 32, 32, dtype=torch.bool)
    hidden[..., :16] = True
    video = stage.run(DrawFlow((OpticalFlow(still), OpticalFlow(still, still, hidden)), VideoShape(5, 32, 32, RATE)), NoProgress())
    assert isinstance(video, Video)
    levels = decode_video(video.data).float().mean(dim=(1, 3))
    assert [(frame[:8].min() > 250, frame[24:].max() < 5) for frame in levels] == [(False, True)] * 2 + [(True, True)] * 3
