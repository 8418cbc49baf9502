"""Describe the parts of an upload that are copied into the result unchanged, without passing through a VAE."""

from dataclasses import dataclass

from aiprod_components.values import Footage, InputAudio, InputImage


@dataclass(frozen=True)
class PreservedFrames:
    """Frames that are copied from an uploaded video, except for the region that `mask` selects.

    Each of the `spans` is a range of frame numbers: (start, end), with the end excluded.
    """

    footage: Footage
    spans: tuple[tuple[int, int], ...]
    mask: InputImage | Footage | None = None


@dataclass(frozen=True)
class PreservedAudio:
    """Audio that is copied from an upload and replaces the generated audio. Each span is (start, end) in seconds."""

    source: InputAudio | Footage
    spans: tuple[tuple[float, float], ...]
