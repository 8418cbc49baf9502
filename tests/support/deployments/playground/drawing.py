"""Draw a request's video with the procedural world's renderer, in place of a model."""

from collections.abc import Iterable
from functools import cache

import torch

from aiprod.training.miniature.world.render import render_frames
from aiprod.training.miniature.world.scenes import BACKGROUNDS, COLOURS, MOTIONS, SHAPES, SIZES, Scene, SceneObject
from aiprod_components.media.output.encode import encode_audio, encode_mp4, encode_still
from aiprod_components.media.output.thumbnails import thumbnail_and_sheet
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.tensors import Frames, Waveform
from testbed.servers.api import Files

SAMPLE_RATE = 48_000
LONGEST_SIDE = 160  # in pixels; a larger video is drawn smaller, and shown as large


def draw(request: VideoRequest) -> Files:
    video = request.video
    if not request.has_frames:
        time = torch.arange(round(video.num_frames / video.frame_rate * SAMPLE_RATE)) / SAMPLE_RATE
        hum = (2 * torch.pi * 440 * time).sin().expand(1, 2, -1)
        return {"video": ("audio/mp4", encode_audio(Waveform(hum, SAMPLE_RATE), container="m4a"))}
    prompt = request.prompt.lower()

    def named(words: Iterable[str], otherwise: str) -> str:
        return next((word for word in words if word in prompt), otherwise)

    thing = SceneObject(named(SHAPES, "ball"), named(COLOURS, "red"), named(SIZES, "big"), named(MOTIONS, "spins"), "slowly", (0.0, 0.0))
    smaller = -(-max(video.height, video.width) // LONGEST_SIDE)
    height, width = (side // smaller // 2 * 2 for side in (video.height, video.width))
    scene = Scene((thing,), named(BACKGROUNDS, next(iter(BACKGROUNDS))))
    return _drawn(scene, video.num_frames, height, width, video.frame_rate, getattr(request, "output_format", "mp4") == "png")


@cache
def _drawn(scene: Scene, num_frames: int, height: int, width: int, frame_rate: float, is_still: bool) -> Files:
    pixels = render_frames([scene], num_frames=num_frames, height=height, width=width, frame_rate=frame_rate)
    if is_still:
        kind, data = "image/png", encode_still(pixels[0, 0], format="png")
    else:
        kind, data = "video/mp4", encode_mp4(Frames(pixels, frame_rate))
    thumbnail, sheet = thumbnail_and_sheet(data, kind)
    return {"video": (kind, data), "thumbnail": ("image/webp", thumbnail), "spritesheet": ("image/jpeg", sheet)}
