"""What plans need. All media were checked already, so that planning reads none of them."""

from typing import Any

from aiprod_components.plan import Plan
from aiprod_components.values import Footage, FootageShape, InputAudio, InputImage

PICTURE, OTHER_IMAGE = InputImage(b"a picture"), InputImage(b"another picture")


def filmed(width: int = 64, height: int = 64, *, num_frames: int = 33) -> Footage:
    return Footage(f"{width}x{height}, {num_frames} frames".encode(), FootageShape(width, height, num_frames / 16, 16.0))


def needed(num_frames: int = 33) -> dict[str, dict[str, Any]]:
    """Pipeline -> what it cannot do without, for videos of up to so many frames."""
    return {
        "ic_lora": {"reference_video": {"footage": filmed(num_frames=num_frames)}},
        "audio_to_video": {"sound": {"sound": InputAudio(b"a sound", num_frames / 16)}},
        "optical_flow": {"reference_video": {"footage": filmed(num_frames=num_frames)}},
        "retake": {"reference_video": {"footage": filmed(128, 128, num_frames=num_frames)}, "from_seconds": 0.25, "to_seconds": 0.5},
        "keyframe_interpolation": {"keyframes": [{"picture": PICTURE, "frame": 0}, {"picture": OTHER_IMAGE, "frame": 8}]},
    }


def calls_of(plan: Plan) -> dict[str, Any]:
    return {step.name: step.call for step in plan.steps}
