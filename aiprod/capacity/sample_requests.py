"""Build the sample requests from which a family's memory use is estimated.

If a model requires input images, its requests get plain grey images.
"""

import io
from collections.abc import Mapping
from typing import Any

from PIL import Image

from aiprod_components.families.base import Family
from aiprod_components.pipelines import default_pipeline, fields_of, parse_request, pipelines_of
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.values import InputImage, Video, VideoShape

PROMPT = "waves break on black rocks"  # any prompt will do
SMALLEST_REQUEST_PIPELINE = "ti2vid_one_stage"  # the pipeline without upsampler and refiner
# Request fields that turn off all guidance.
UNGUIDED: Mapping[str, Any] = {"guidance_scale": 1.0, "modality_guidance_scale": 1.0, "skip_guidance": None, "audio_guidance": {}}


def default_request(family: Family) -> VideoRequest:
    """Return the family's default request, with only the required fields set."""
    return parse_request(_min_fields(family, default_pipeline(family)), family=family)


def smallest_request(family: Family) -> VideoRequest:
    """Return the request for the shortest and smallest video. If the family allows, it has one stage and no guidance."""
    pipeline = SMALLEST_REQUEST_PIPELINE if SMALLEST_REQUEST_PIPELINE in pipelines_of(family) else default_pipeline(family)
    unguided = {name: value for name, value in UNGUIDED.items() if name in fields_of(pipeline, family)}
    fields = unguided | _min_fields(family, pipeline)
    # Only a parsed request can list its valid heights and widths (`sides`) and frame counts (`lengths`), smallest first.
    # So parse the fields once at the default size.
    at_default_size = parse_request(fields, family=family)
    size = {} if family.has_one_size else dict.fromkeys(("height", "width"), at_default_size.sides(family)[0])
    return parse_request(fields | size | {"num_frames": at_default_size.lengths(family)[0]}, family=family)


def grey_image(family: Family) -> bytes:
    """Return a PNG of the size of the family's default video."""
    return _grey_png(family.video)


def grey_file(video: VideoShape) -> Video:
    """Return an mp4 of this shape, or a PNG for a single frame."""
    if video.num_frames == 1:
        return Video(_grey_png(video), video, "", "image/png")
    import torch  # takes seconds, and other sample requests need none

    from aiprod_components.media.output.encode import encode_chunks

    frame = torch.full((1, 1, video.height, video.width, 3), 128, dtype=torch.uint8)
    return Video(encode_chunks([frame] * video.num_frames, frame_rate=video.frame_rate), video, "")


def _grey_png(video: VideoShape) -> bytes:
    file = io.BytesIO()
    Image.new("RGB", (video.width, video.height), "grey").save(file, "png")
    return file.getvalue()


def _min_fields(family: Family, pipeline: str) -> dict[str, Any]:
    """Return the fewest fields of a valid request: a prompt, the pipeline, and a grey image wherever the family requires one."""
    grey = {name: InputImage(grey_image(family)) for name in family.required_fields}
    images: dict[str, Any] = dict(grey)
    # Two fields do not take a bare image: `image` takes an object, and `reference_images` takes a tuple.
    if "image" in grey:
        images["image"] = {"picture": grey["image"]}
    if "reference_images" in grey:
        images["reference_images"] = (grey["reference_images"],)
    return {"prompt": PROMPT, "pipeline": pipeline, **images}
