"""Check that an uploaded clip is long enough for the requested video, and warn if parts of the clip's audio are lost."""

import math

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.footage import probe_footage
from aiprod_components.values import Footage, LatentGrid, Loss

STEREO = 2  # number of channels
AUDIO_PADDING_SECONDS = 0.1  # encoders pad audio by up to this much, so cutting off so little needs no warning


def covering_length(frames: int, grid: LatentGrid) -> int:
    """Round a frame count up to the next length that the latent grid allows, such as 1, 9, 17, ... if `grid.time` is 8."""
    minimum = grid.frames_in(1)  # the video frames in one latent frame: the shortest video
    return minimum + max(math.ceil((frames - minimum) / grid.time), 0) * grid.time


def max_frames_from_clip(footage: Footage, *, frame_rate: float, grid: LatentGrid) -> int:
    """Return the max frame count of a video that is made from this clip.

    The video may be one frame longer than the clip, or as long as the clip's length rounded up to the latent grid.
    The clip's last frame is repeated to fill the difference.
    """
    clip_frames_plus_one = probe_footage(footage).frames_at(frame_rate)  # `frames_at` adds one to the clip's frames at this rate
    return max(clip_frames_plus_one, covering_length(clip_frames_plus_one - 1, grid))


def check_clip_length(footage: Footage, *, num_frames: int, frame_rate: float, grid: LatentGrid, field: str) -> None:
    """Raise InvalidMediaError for a clip that is too short for a video."""
    if num_frames > (maximum := max_frames_from_clip(footage, frame_rate=frame_rate, grid=grid)):
        raise InvalidMediaError(
            f"{field} must last {num_frames / frame_rate:.2f} s for num_frames {num_frames} at frame_rate {frame_rate:g}, "
            f"got {probe_footage(footage).seconds:.2f} s; ask for num_frames at most {maximum}, or send a longer video",
            field=field,
        )


def has_readable_audio(footage: Footage) -> bool:
    return probe_footage(footage).sound_seconds > 0


def audio_warnings(footage: Footage, *, field: str = "reference_video") -> list[str]:
    """Return warnings about the parts of a clip's audio that are lost when a video keeps or follows that audio.

    `field` is the path of the clip in the request. A `Loss` is a warning that a part of that field is not used.
    """
    shape = probe_footage(footage)
    name = field.partition(".")[0]  # the request's top-level field
    if shape.sound_tracks and not shape.sound_seconds:
        return [Loss(f"{field}: its audio cannot be decoded, so it counts as silent; save the clip with AAC audio", field=name)]
    warnings: list[str] = []
    if shape.sound_tracks > 1:
        tracks = f"only one of its {shape.sound_tracks} audio tracks is kept, the first that can be decoded; remove the others"
        warnings.append(Loss(f"{field}: {tracks}", field=name))
    if shape.sound_channels > STEREO:
        warnings.append(f"{field}: the {shape.sound_channels} channels of its audio are mixed down to stereo")
    return warnings
