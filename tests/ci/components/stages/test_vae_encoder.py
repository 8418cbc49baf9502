"""Images, reference videos and the ends of clips are encoded as latents that decode to the same content."""

from functools import cache

import pytest
import torch
from torch import Tensor

from aiprod.training.miniature.dataset import render_clips
from aiprod.training.miniature.quality.examiner import psnr
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.vae_encoder import VAEEncoder
from aiprod_components.calls import EncodeFootage, EncodeTail, EncodeTracks
from aiprod_components.errors import CancelledError
from aiprod_components.local import NoProgress
from aiprod_components.media.canny import edge_frames
from aiprod_components.media.footage import read_footage
from aiprod_components.media.frames import to_unit
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.tensors import Frames, Latents
from aiprod_components.values import Footage, VideoShape
from tests.support.components.stages.watching import Counter

FAMILY = make_family("miniature")
SCENE = Scene((SceneObject("ball", "red", "big", "moves right", "slowly", (-0.2, 0.0)),), "navy")
VIDEO = VideoShape(num_frames=17, height=64, width=64, frame_rate=16.0)


@pytest.fixture(scope="module")
def stage() -> VAEEncoder:
    return VAEEncoder(FAMILY, device=torch.device("cpu"))


@cache
def truth() -> Tensor:
    return render_clips([SCENE], num_frames=33, size=64)


@cache
def footage() -> Footage:
    return Footage(encode_mp4(Frames(truth(), 16.0)))


@torch.inference_mode()
def seen_in(stage: VAEEncoder, latents: Latents) -> Tensor:
    return stage._vae.decode(latents.video)


def test_the_tail_of_a_clip_is_a_clip_that_begins_where_the_tail_does(stage: VAEEncoder):
    with torch.inference_mode():
        clip = stage._vae.encode(to_unit(truth()))
    tail = stage.run(EncodeTail(Latents(clip), VideoShape(33, 64, 64, 16.0), 3), NoProgress())
    assert tail.video.shape == (1, 64, 3, 4, 4)
    shown = seen_in(stage, tail)
    right, wrong = to_unit(truth()[:, -9:]), to_unit(truth()[:, :9])
    assert psnr(shown, right) > 30 > psnr(shown, wrong)


def test_a_reference_is_taken_from_where_its_chunk_begins(stage: VAEEncoder):
    latents = stage.run(EncodeFootage(footage(), 16, VIDEO, None), NoProgress())
    shown = seen_in(stage, latents)
    assert psnr(shown, to_unit(truth()[:, 16:])) > 30
    assert psnr(shown, to_unit(truth()[:, :17])) < 25


def test_a_control_is_what_is_encoded(stage: VAEEncoder):
    short = VideoShape(5, 64, 64, 16.0)
    latents = stage.run(EncodeFootage(footage(), 0, short, "canny"), NoProgress()).video
    frames = read_footage(footage(), num_frames=5, height=64, width=64, frame_rate=16.0)
    with torch.inference_mode():
        expected = stage._vae.encode(to_unit(edge_frames(torch.from_numpy(frames))))
    torch.testing.assert_close(latents, expected)
    assert not torch.allclose(latents, stage.run(EncodeFootage(footage(), 0, short, None), NoProgress()).video, atol=0.1)


def test_tracks_that_nobody_wants_any_more_are_not_drawn_to_their_end(stage: VAEEncoder):
    counter = Counter(stop_at=0)
    with pytest.raises(CancelledError):
        stage.run(EncodeTracks((((0, 1.0, 1.0), (16, 60.0, 60.0)),), VIDEO), counter)
    assert len(counter.seen) == 1
