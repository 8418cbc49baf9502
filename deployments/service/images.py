"""Serve a request for images: run a one-frame video job for each image, and build a response in the format of OpenAI's API."""

import base64
import hashlib
from collections.abc import Callable
from contextlib import AsyncExitStack

from deployments.jobs.records import Job
from deployments.service.auth import Caller
from deployments.service.documents.images import Image, Images, describe_image, describe_images
from deployments.service.parsing.body import Body
from deployments.service.parsing.image_requests import ImageFields, image_errors
from deployments.service.sync_requests import create_for_waiting_client
from deployments.service.videos import VideoService


async def make_images(service: VideoService, bodies: list[Body], *, caller: Caller, idempotency_key: str | None) -> list[Job]:
    """Create one job for each request body in `bodies`, and return the jobs when all have ended.

    Without an idempotency key, all jobs are cancelled if one of them is refused or the client disconnects.
    """
    async with AsyncExitStack() as stack:
        ids: list[str] = []
        for number, body in enumerate(bodies):
            # If the request has an idempotency key, each job needs a key of its own, which is derived from it.
            key = idempotency_key and hashlib.sha256(f"image {number} {idempotency_key}".encode()).hexdigest()
            # Each job's context stays open until all jobs have ended, so that an error can still cancel the job.
            with image_errors():  # rewords errors about fields that the client did not send
                created = await stack.enter_async_context(create_for_waiting_client(service, body, caller=caller, idempotency_key=key))
            ids.append(created.video["id"])
        return [await service.ended(video_id, caller=caller) for video_id in ids]


async def images_object(service: VideoService, jobs: list[Job], options: ImageFields, *, url_of: Callable[[str], str]) -> Images:
    """Build the response for completed jobs, in the format of OpenAI's images API.

    Each image is given in Base64 or as a URL. `url_of` returns the download URL for a job's id.
    """

    async def describe(job: Job) -> Image:
        image = describe_image(job)
        if options.response_format == "url":
            image["url"] = url_of(job.id)
        else:
            content = await service.content_of(job)
            data = b"".join([part async for part in content.read(0, content.size)])
            image["b64_json"] = base64.b64encode(data).decode()
        return image

    return describe_images(jobs[0], [await describe(job) for job in jobs])
