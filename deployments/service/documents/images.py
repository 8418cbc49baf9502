"""Build responses in the format of OpenAI's images API. Each image is the result of one job: a video of a single frame."""

from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from deployments.jobs.records import Job
from deployments.service.documents.videos import requested_of, video_object


class Image(TypedDict):
    """An image, as `b64_json` or as `url`."""

    b64_json: NotRequired[str | None]
    url: NotRequired[str | None]
    revised_prompt: Annotated[str | None, Field(description="The enhanced prompt.")]
    id: Annotated[str, Field(description="The id of the image's job, for use with `/v1/videos/{video_id}`.")]
    seed: int
    warnings: Annotated[
        list[str], Field(description="Sentences that say how the image differs from the request, or what was not understood.")
    ]


class Images(TypedDict):
    """The images of one request. `id` is the id of the first image, and `warnings` collects the warnings of all images."""

    id: Annotated[str, Field(description="The id of the first image.")]
    created: int
    size: str
    output_format: str
    warnings: Annotated[list[str], Field(description="The warnings of all images.")]
    data: list[Image]


def describe_image(job: Job) -> Image:
    """Describe the image of a completed job, without `b64_json` and `url`. The caller adds one of them."""
    enhanced_prompts = (each.get("text") for each in job.receipts if each["stage"] == "prompt_enhancer")
    video = video_object(job, queue_position=None)  # a completed job has no position in the queue
    return Image(revised_prompt=next(enhanced_prompts, None), id=job.id, seed=video["seed"], warnings=video["warnings"])


def describe_images(first: Job, images: list[Image]) -> Images:
    """Build the response for one request. The shared fields, such as the size, come from `first`, the first image's job."""
    requested = requested_of(first)
    assert requested["size"] is not None, "only audio has no size"
    return {
        "id": first.id,
        "created": int(first.created_at),
        "size": requested["size"],
        "output_format": first.record["output_format"],
        "warnings": list(dict.fromkeys(warning for image in images for warning in image["warnings"])),
        "data": images,
    }
