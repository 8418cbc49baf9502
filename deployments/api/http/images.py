"""the body of `POST /v1/images/generations` -> a job of one frame for each picture -> OpenAI's answer"""

import base64
import hashlib
from contextlib import AsyncExitStack
from dataclasses import replace

from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.field_errors import validated
from aiprod_components.pipelines.video_request import MAX_SEED
from deployments.api.http.documents import Image, ImageFields, Images
from deployments.jobs.records import Job
from deployments.service.answers import requested_of
from deployments.service.auth import Caller
from deployments.service.reading.body import Body, drop_blanks
from deployments.service.videos import VideoService
from deployments.service.waiting import created_for_waiting

OF_VIDEOS = ("num_frames", "seconds")


def read_images(body: Body) -> tuple[ImageFields, list[Body]]:
    """Return the route's own fields, and the body of each picture's job. Raises InvalidRequestError."""
    body = drop_blanks(body)
    if length := next((name for name in OF_VIDEOS if name in body.fields), None):
        raise InvalidRequestError(f"{length} is for videos; leave it out, or ask POST /v1/videos", field=length)
    asked = validated(ImageFields, body.fields)
    passed = {"prompt": asked.prompt, "output_format": asked.output_format, **(asked.model_extra or {})}
    passed |= {name: value for name, value in (("model", asked.model), ("size", asked.size)) if value not in (None, "auto")}

    def body_of(number: int) -> Body:
        own = {"num_frames": 1} | ({} if asked.seed < 0 else {"seed": (asked.seed + number) % (MAX_SEED + 1)})
        return replace(body, fields=passed | {name: value if body.is_json else str(value) for name, value in own.items()})

    return asked, [body_of(number) for number in range(asked.n)]


async def make_images(service: VideoService, bodies: list[Body], *, caller: Caller, idempotency_key: str | None) -> list[Job]:
    """Create the jobs, and return them when all have ended. Without a key, a refusal or a disconnect cancels them all."""
    async with AsyncExitStack() as stack:
        ids: list[str] = []
        for number, body in enumerate(bodies):
            key = idempotency_key and hashlib.sha256(f"image {number} {idempotency_key}".encode()).hexdigest()
            try:
                created = await stack.enter_async_context(created_for_waiting(service, body, caller=caller, idempotency_key=key))
            except InvalidRequestError as error:
                if error.field not in ("output_format", "num_frames"):  # these two are valid for every model that makes pictures
                    raise
                raise InvalidRequestError("model: this model or pipeline makes no single pictures; name another", field="model") from error
            ids.append(created.video["id"])
        return [await service.ended(video_id, caller=caller) for video_id in ids]


async def images_object(service: VideoService, jobs: list[Job], asked: ImageFields, *, base_url: str) -> Images:
    """Describe completed jobs as OpenAI describes images."""

    async def describe(job: Job) -> Image:
        enhanced = next((receipt.get("text") for receipt in job.receipts if receipt["stage"] == "prompt_enhancer"), None)
        image = Image(revised_prompt=enhanced, id=job.id, seed=requested_of(job)["seed"])
        if asked.response_format == "url":
            image["url"] = f"{base_url}v1/videos/{job.id}/content"
        else:
            content = await service.content_of(job)
            data = b"".join([part async for part in content.read(0, content.size)])
            image["b64_json"] = base64.b64encode(data).decode()
        return image

    requested = requested_of(jobs[0])
    assert requested["size"] is not None, "only a sound has no size"
    return {
        "created": int(jobs[0].created_at),
        "size": requested["size"],
        "output_format": asked.output_format,
        "warnings": requested["warnings"],
        "data": [await describe(job) for job in jobs],
    }
