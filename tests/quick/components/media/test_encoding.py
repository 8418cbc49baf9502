"""Codec, preset and quality as an operator chooses them, and NVENC with a stand-in for the GPU."""

import errno
import hashlib
import io
import os
import re
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import av
import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.stream import EncodePart
from aiprod_components.errors import ConfigError, UnavailableError
from aiprod_components.local import NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.media.footage import check_footage, read_footage
from aiprod_components.media.output.codec_names import media_type_of
from aiprod_components.media.output.encoders import MAX_SESSIONS, Encoder
from aiprod_components.media.output.options import CODECS, PRESETS, Encoding
from aiprod_components.media.output.thumbnails import thumbnail_and_sheet
from aiprod_components.media.samples import sample_generated
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_file import make_part, make_video
from aiprod_components.values import VideoShape
from deployments.messages.orders import Publish
from deployments.replica.publish import publish
from deployments.storage.artifacts import ArtifactStore

RATE = 16.0


def moving(count=9, side=64):
    waves = (128 + 100 * torch.sin(torch.arange(side) / 6 + torch.arange(count)[:, None] / 3)).to(torch.uint8)
    return waves[None, :, None, :, None].repeat(1, 1, side, 1, 3)


def call_for(frames):
    return DecodeVideo((), VideoShape(*frames.shape[1:4], RATE))


def video_of(frames, encoder, *, at_once=4):
    return make_video(iter(frames.split(at_once, dim=1)), call_for(frames), watermark=None, encoder=encoder)


def part_of(frames, encoder, *, number=0, start=0):
    call = EncodePart(number, call_for(frames), start, 0, 0.0, False)
    return make_part(iter([frames]), call, watermark=None, encoder=encoder)


def look_alike(seen, wanted):
    """Neighbouring frames differ by 20 levels."""
    seen, wanted = (np.asarray(each).astype(float) for each in (seen, wanted))
    return seen.shape == wanted.shape and np.abs(seen - wanted).mean() < 3


@pytest.mark.parametrize(
    ("arg", "value"),
    [("video_codec", "vp9"), ("video_preset", "quick"), ("video_crf", 0), ("video_crf", 52), ("video_crf", float("nan"))],
)
def test_a_wrong_choice_is_refused_by_name_and_value(arg, value):
    with pytest.raises(ConfigError, match=f"{arg} '?{value}"):
        make_family("miniature", **{arg: value})


def test_each_choice_changes_the_file_and_the_fingerprint_but_not_the_frames():
    class Decoder(VideoDecoder):
        def frames(self, call, progress):
            yield moving()

    choices = [{}, {"video_codec": "h265"}, {"video_preset": "ultrafast"}, {"video_crf": 30}]
    families = [make_family("miniature", **args) for args in choices]
    videos = [Decoder(family, device=torch.device("cpu")).run(call_for(moving()), NoProgress()) for family in families]
    assert len({family.fingerprint for family in families}) == len({video.data for video in videos}) == len(choices)
    assert {video.frames_digest for video in videos} == {hashlib.sha256(moving().numpy().tobytes()).hexdigest()}


@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("count", [1, 2, 3, 9])
def test_a_video_can_be_uploaded_again(codec, count):
    frames = moving(count)
    footage = check_footage(video_of(frames, Encoder(Encoding(codec))).data, field="video")
    assert footage.shape.seconds == pytest.approx(count / RATE)
    assert look_alike(read_footage(footage, num_frames=count, height=64, width=64, frame_rate=RATE), frames)


@pytest.mark.parametrize("codec", CODECS)
def test_moderation_sees_exactly_the_frames_that_a_player_shows(codec):
    data = video_of(moving(20), Encoder(Encoding(codec))).data
    shown = decode_video(data)
    sampled = {round(at * RATE): image for at, image in sample_generated(data, "video/mp4", per_second=3)}
    assert list(sampled) == [0, 6, 11, 16, 19]
    assert all(np.array_equal(image, shown[number].numpy()) for number, image in sampled.items())


@pytest.mark.parametrize(("codec", "name"), [("h264", r"avc1\.6400\w\w"), ("h265", r"hvc1\.1\.6\.L\d+\.90")])
def test_parts_from_several_replicas_play_as_one_stream(codec, name):
    frames = moving(side=272)
    first = part_of(frames[:, :5], Encoder(Encoding(codec)))
    second = part_of(frames[:, 5:], Encoder(Encoding(codec)), number=1, start=5)
    header = first.data[: first.header_bytes]
    assert second.data.startswith(header)
    assert re.fullmatch(f'video/mp4; codecs="{name}"', media_type_of(header))
    assert look_alike(decode_video(first.added + second.added), frames[0])
    with av.open(io.BytesIO(first.added + second.added)) as stream:
        assert [packet.dts * packet.time_base * RATE for packet in stream.demux() if packet.size] == list(range(9))


@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="the cores cannot be chosen")
@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("side", [128, 272])
def test_a_file_depends_neither_on_the_cores_nor_on_the_chunks(codec, side):
    frames = moving(side=side)
    on_all = video_of(frames, Encoder(Encoding(codec)))
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    try:
        assert video_of(frames, Encoder(Encoding(codec)), at_once=1) == on_all
    finally:
        os.sched_setaffinity(0, cores)


def test_thumbnails_are_published_without_decoding_the_file(tmp_path):
    video = video_of(moving(30), Encoder(Encoding()))
    store = ArtifactStore(f"file://{tmp_path}")
    publish(replace(video, data=b"no mp4"), store=store, details=Publish("videos/video_1/1", "video_1", "miniature", "any"))
    for name, decoded in zip(("thumbnail", "spritesheet"), thumbnail_and_sheet(video.data, "video/mp4"), strict=True):
        assert look_alike(*(Image.open(io.BytesIO(each)) for each in (store.get(f"videos/video_1/1/{name}"), decoded)))


class NvencStandIn(Encoder):
    """Notes what NVENC is asked for, and lets x264 answer. A card that `refuses` is a real NVENC on a GPU that no machine has."""

    def __init__(self, *, state="works", **args):
        super().__init__(Encoding(**args))
        self.state = state
        self.asked = []
        self.try_gpu(99)

    def _open(self, target, name, options):
        if "nvenc" not in name:
            return super()._open(target, name, options)
        self.asked.append((name, options))
        if self.state == "refuses":
            return super()._open(target, name, options)
        container, stream = self._open_on_cpu(target)
        container.metadata["title"] = "by the card"

        def encode(frame):
            if self.state == "fails":
                raise av.error.FFmpegError(errno.EIO, "the card is lost")
            packets = stream.encode(frame)
            return packets[:-1] if self.state == "loses frames" else packets

        return container, Mock(av.VideoStream, encode=encode, codec_context=SimpleNamespace(name=name))


def is_by_gpu(encoder):
    data = video_of(moving(), encoder).data
    assert look_alike(decode_video(data), moving()[0])
    return b"by the card" in data


@pytest.mark.skipif("h264_nvenc" not in av.codecs_available, reason="this FFmpeg has no NVENC")
class TestNvenc:
    @pytest.mark.parametrize("codec", CODECS)
    def test_ffmpeg_knows_every_option_and_value(self, codec):
        for preset in PRESETS:
            ((name, options),) = NvencStandIn(state="refuses", video_codec=codec, video_preset=preset, video_crf=51).asked
            known = {each.name: each for each in av.CodecContext.create(name, "w").supported_options.private}
            for key, value in options.items():
                assert value in [choice.name for choice in known[key].choices] or known[key].min <= float(value) <= known[key].max

    @pytest.mark.parametrize("state", ["refuses", "fails", "loses frames"])
    def test_a_gpu_that_fails_its_trial_is_not_asked_again(self, state):
        encoder = NvencStandIn(state=state)
        assert not is_by_gpu(encoder)
        assert len(encoder.asked) == 1

    def test_it_can_be_turned_off(self):
        assert not is_by_gpu(NvencStandIn(nvenc=False))

    def test_only_the_videos_that_it_refuses_go_to_the_cpu(self):
        encoder = NvencStandIn()
        for state in ("refuses", "works") * (MAX_SESSIONS + 1):
            encoder.state = state
            assert is_by_gpu(encoder) == (state == "works")

    def test_a_failure_during_a_video_leaves_the_next_attempt_to_the_cpu(self):
        encoder = NvencStandIn()
        encoder.state = "fails"
        with pytest.raises(UnavailableError):
            video_of(moving(), encoder)
        assert not is_by_gpu(encoder)

    def test_the_parts_of_a_stream_are_the_same_with_and_without_it(self):
        assert part_of(moving(), NvencStandIn()) == part_of(moving(), Encoder(Encoding()))
