"""Describe the parts of an upload that are copied into the result unchanged, without passing through a VAE."""

from dataclasses import dataclass

from aiprod_components.values import Footage, InputAudio, InputImage


@dataclass(frozen=True)
class PreservedFrames:
    """Frames that are copied from an uploaded video, except for the region that `mask` selects. Each span is (first
    frame, frame after the last).
    """

    footage: Footage
    spans: tuple[tuple[int, int], ...]
    mask: InputImage | Footage | None = None


@dataclass(frozen=True)
class PreservedAudio:
    """The `spans` of a file's audio that replace the generated audio, in seconds."""

    source: InputAudio | Footage
    spans: tuple[tuple[float, float], ...]
