"""The parts of an upload that a finished video has as they are, without a pass through a VAE."""

from dataclasses import dataclass

from aiprod_components.values import Footage, InputAudio, InputImage


@dataclass(frozen=True)
class KeptFrames:
    """The `spans` of footage that are copied, each as its first frame and the one after its last, but for what a `mask` selects."""

    footage: Footage
    spans: tuple[tuple[int, int], ...]
    mask: InputImage | Footage | None = None


@dataclass(frozen=True)
class KeptAudio:
    """The `spans` of a file's audio that replace the generated audio, in seconds."""

    source: InputAudio | Footage
    spans: tuple[tuple[float, float], ...]
