"""Say which defaults give way to a request's own fields: a command's options in a batch, or a film's fields in a shot."""

from collections.abc import Collection

from aiprod_components.pipelines import SCHEDULE_FIELDS
from deployments.service.parsing.shapes import SHAPE_FIELDS

# Each pair has two ways to set the same thing. For example, a request with `num_frames` takes no default for `seconds`.
ALTERNATIVES = (
    ({"seconds"}, {"num_frames"}),
    ({"size"}, {"width", "height", *SHAPE_FIELDS}),
    ({"input_reference"}, {"first_frame_model"}),
    ({"continues"}, {"input_reference", "image_strength", "first_frame_model", "fade_seconds"}),
    ({"mask"}, {"mask_video"}),
    ({"reference_video"}, {"reference_videos"}),
    ({"sound"}, {"reference_sounds"}),
    ({"lora"}, {"loras"}),
    ({"sigmas"}, SCHEDULE_FIELDS),
    ({"output_fps"}, {"frame_multiplier"}),
)


def set_in_other_words(own: Collection[str]) -> set[str]:
    """Return the fields that say what the fields `own` say, in another way."""
    replaced = set[str]()
    for one, other in ALTERNATIVES:
        if not one.isdisjoint(own):
            replaced |= other
        if not other.isdisjoint(own):
            replaced |= one
    return replaced
