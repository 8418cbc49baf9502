"""Render the sample images and clips that the playground offers as inputs for its tasks.

Run `python -m aiprod.training.miniature.playground_samples`.
"""

import json
from dataclasses import replace
from typing import NotRequired, TypedDict

from aiprod.training.miniature.world.audio import render_audio
from aiprod.training.miniature.world.render import render_frames, render_stills
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.media.output.encode import encode_chunks, encode_still
from aiprod_components.tensors import Waveform
from deployments.api.playground import STATIC

FOLDER = STATIC / "samples"
NUM_FRAMES = 33  # frames per clip
FRAME_RATE = 16.0  # frames per second
SAMPLE_RATE = 48_000  # audio samples per second
IMAGE_SIDE, CLIP_SIDE = 512, 256  # height and width, in pixels
# Size of the clip for the task "retake", which regenerates a span of time in a clip. The output has the clip's size,
# and the miniature (the demo model) gives its cleanest videos at this size.
RETAKE_SIDE = 96


class Sample(TypedDict):
    """Holds the inputs of the example for one of the playground's tasks, such as image-to-video."""

    files: NotRequired[dict[str, str]]  # file names, by the request's field that takes the file
    keyframes: NotRequired[list[str]]  # file names
    tracks: NotRequired[list[list[tuple[float, float]]]]  # paths of (x, y) points, in fractions of the frame


# The sample inputs of each task, by the task's name.
# tests/ci/deployments/playground/test_ideas.py checks the videos that are generated from these inputs.
SAMPLES: dict[str, Sample] = {
    "image": {"files": {"input_reference": "ball-left.png"}},
    "keyframes": {"keyframes": ["ball-left.png", "ball-right.png"]},
    "follow": {"files": {"reference_video": "pink-ball.mp4"}},
    "draw": {"files": {"input_reference": "ball-left.png"}, "tracks": [[(0.35, 0.5), (0.65, 0.5)]]},
    "retake": {"files": {"reference_video": "orange-ball.mp4"}},
    "motion": {"files": {"reference_video": "orange-ball.mp4"}},
    "hear": {"files": {"sound": "orange-ball.mp4"}},
}
TASKS_JS = f"export default {json.dumps(SAMPLES)};\n"  # the content of tasks.js, by which the playground reads SAMPLES


def make_files() -> dict[str, bytes]:
    """Return the content of every file by its name."""
    ball = SceneObject("ball", "orange", "big", "moves right", "slowly", start=(-0.15, 0.0))
    moving = Scene((ball,), "navy")
    pink = Scene((replace(ball, colour="pink"),), "teal")
    left, right = render_stills([moving], seconds=[0, (NUM_FRAMES - 1) / FRAME_RATE], height=IMAGE_SIDE, width=IMAGE_SIDE)[0]
    return {
        "tasks.js": TASKS_JS.encode(),
        "ball-left.png": encode_still(left, format="png"),
        "ball-right.png": encode_still(right, format="png"),
        "orange-ball.mp4": _render_mp4(moving, side=RETAKE_SIDE),
        # This clip has no audio. The task "follow" would drop the audio, and show the user a warning about that.
        "pink-ball.mp4": _render_mp4(pink, side=CLIP_SIDE, has_audio=False),
    }


def _render_mp4(scene: Scene, *, side: int, has_audio: bool = True) -> bytes:
    frames = render_frames([scene], num_frames=NUM_FRAMES, height=side, width=side, frame_rate=FRAME_RATE)
    if not has_audio:
        return encode_chunks([frames], frame_rate=FRAME_RATE)
    audio = render_audio(scene, num_samples=round(NUM_FRAMES / FRAME_RATE * SAMPLE_RATE), sample_rate=SAMPLE_RATE)
    return encode_chunks([frames], frame_rate=FRAME_RATE, audio=Waveform(audio[None], SAMPLE_RATE))


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, content in make_files().items():
        (FOLDER / name).write_bytes(content)
