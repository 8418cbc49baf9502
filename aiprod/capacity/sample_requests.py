"""Build the sample requests from which a family's memory is estimated. Models that require images get grey ones."""

import io
from collections.abc import Mapping
from typing import Any

from PIL import Image

from aiprod_components.families.base import Family
from aiprod_components.pipelines import default_pipeline, fields_of, parse_request, pipelines_of
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.values import InputImage

PROMPT = "waves break on black rocks"  # any prompt will do
ONE_STAGE_PIPELINE = "ti2vid_one_stage"  # the pipeline without upsampler and refiner
# Request fields that turn off all guidance.
UNGUIDED: Mapping[str, Any] = {"guidance_scale": 1.0, "modality_guidance_scale": 1.0, "skip_guidance": None, "audio_guidance": {}}


def default_request(family: Family) -> VideoRequest:
    """Return the family's default request, with only the required fields set."""
    return parse_request(_min_fields(family, default_pipeline(family)), family=family)


def smallest_request(family: Family) -> VideoRequest:
    """Return the request for the shortest and smallest video, in one stage and without guidance."""
    pipeline = ONE_STAGE_PIPELINE if ONE_STAGE_PIPELINE in pipelines_of(family) else default_pipeline(family)
    unguided = {name: value for name, value in UNGUIDED.items() if name in fields_of(pipeline, family)}
    fields = unguided | _min_fields(family, pipeline)
    # Parse once at the default size, to ask that request for its valid sides and frame counts. The first of each is the smallest.
    usual = parse_request(fields, family=family)
    size = {} if family.has_one_size else dict.fromkeys(("height", "width"), usual.sides(family)[0])
    return parse_request(fields | size | {"num_frames": usual.lengths(family)[0]}, family=family)


def grey_image(family: Family) -> bytes:
    """Return a PNG of the size of the family's default video."""
    file = io.BytesIO()
    Image.new("RGB", (family.video.width, family.video.height), "grey").save(file, "png")
    return file.getvalue()


def _min_fields(family: Family, pipeline: str) -> dict[str, Any]:
    """Return the fewest fields of a valid request: a prompt, the pipeline, and a grey image wherever the family requires one."""
    grey = {name: InputImage(grey_image(family)) for name in family.required_fields}
    images: dict[str, Any] = dict(grey)
    # Two fields wrap their image: `image` in an object, and `reference_images` in a tuple.
    if "image" in grey:
        images["image"] = {"picture": grey["image"]}
    if "reference_images" in grey:
        images["reference_images"] = (grey["reference_images"],)
    return {"prompt": PROMPT, "pipeline": pipeline, **images}
