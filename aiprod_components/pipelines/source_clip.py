"""Say what becomes of the sound of a clip that a request edits or follows."""

from aiprod_components.media.footage import probe_footage
from aiprod_components.values import Footage

STEREO = 2


def has_readable_sound(footage: Footage) -> bool:
    return probe_footage(footage).sound_seconds > 0


def sound_warnings(footage: Footage, *, is_kept: bool) -> list[str]:
    """Return a warning for each part of a clip's sound that the video loses. `is_kept`: whether its pipeline keeps sound."""
    shape = probe_footage(footage)
    if not shape.sound_tracks and not shape.sound_seconds:
        return []
    if not is_kept:
        losses = ["its sound is not in the result; add it afterwards, or use pipeline retake, which keeps it"]
    elif not shape.sound_seconds:
        losses = ["its sound cannot be decoded, so the result is silent; save the clip with AAC sound"]
    else:
        tracks = f"only one of its {shape.sound_tracks} sound tracks is kept, the first that can be decoded; remove the others to choose"
        channels = f"the {shape.sound_channels} channels of its sound are mixed down to stereo"
        losses = [loss for loss, applies in ((tracks, shape.sound_tracks > 1), (channels, shape.sound_channels > STEREO)) if applies]
    return [f"reference_video: {loss}" for loss in losses]
