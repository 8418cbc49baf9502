"""Describe the parts of an upload that are copied into the result unchanged, without passing through a VAE.

For example, when a request edits only some seconds of a video, the other frames are copied.
"""

from dataclasses import dataclass

from aiprod_components.values import Footage, InputAudio, InputImage


@dataclass(frozen=True)
class PreservedFrames:
    """Frames that are copied from the uploaded video `footage`.

    Each of the `spans` is a range of frame numbers to copy: (start, end), with the end excluded.
    If there is a `mask`, the region that it selects keeps the generated pixels, and only the rest of each frame is copied.
    """

    footage: Footage
    spans: tuple[tuple[int, int], ...]
    mask: InputImage | Footage | None = None


@dataclass(frozen=True)
class PreservedAudio:
    """Audio that is copied from an upload and replaces the generated audio. Each span is (start, end) in seconds."""

    source: InputAudio | Footage
    spans: tuple[tuple[float, float], ...]
