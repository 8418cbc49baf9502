"""Define the operator's options for video encoding. Model families import this, so it loads neither torch nor FFmpeg."""

from dataclasses import dataclass, fields

from aiprod_components.errors import ConfigError

CODECS = ("h264", "h265")
AUTO = "auto"
# For each value of `video_preset`, the matching preset of NVENC, NVIDIA's hardware encoder.
# The keys other than `auto` are the presets of x264 and x265.
PRESETS = {
    AUTO: "p4",
    "ultrafast": "p1",
    "superfast": "p2",
    "veryfast": "p4",
    "faster": "p4",
    "fast": "p4",
    "medium": "p5",
    "slow": "p6",
    "slower": "p7",
    "veryslow": "p7",
}
# The range of the constant rate factor. 0 is excluded: x264 would write a lossless profile that few players support,
# and NVENC would choose the quality itself.
BEST_CRF = 1
WORST_CRF = 51


@dataclass(frozen=True)
class Encoding:
    """Says how a family's videos are encoded. Raises ConfigError for an invalid value.

    The fields have the same names as the model's `args` in serve_config.yaml.
    """

    video_codec: str = "h264"
    video_preset: str = AUTO
    video_crf: float | None = None
    nvenc: bool = True

    def __post_init__(self) -> None:
        if self.video_codec not in CODECS:
            raise ConfigError(f"video_codec {self.video_codec!r} is unknown; choose {' or '.join(CODECS)}")
        if self.video_preset not in PRESETS:
            raise ConfigError(f"video_preset {self.video_preset!r} is unknown; choose one of {', '.join(PRESETS)}")
        if self.video_crf is not None and not BEST_CRF <= self.video_crf <= WORST_CRF:
            raise ConfigError(f"video_crf {self.video_crf:g} is out of range; choose from {BEST_CRF} (the best) to {WORST_CRF}")


ENCODING_ARGS = tuple(field.name for field in fields(Encoding))
