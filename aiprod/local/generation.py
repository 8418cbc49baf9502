"""Turn a prompt and its settings into a request, plan it, and run the plan in this process.

The settings are first encoded as the body of an HTTP request, and the server's `RequestReader` reads that body.
So the Python API and the server make the same request from the same settings, and raise the same errors.
"""

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from aiprod_client.settings import VideoSettings
from aiprod_client.video import GeneratedVideo, StageTime
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, Step
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.parsing.settings_body import body_of

if TYPE_CHECKING:
    # torch takes seconds to import, and planning needs none.
    from aiprod_components.local import StageTable
    from aiprod_components.stages.base import Progress


def read_request(prompt: str, settings: VideoSettings, *, reader: RequestReader) -> PlannedRequest:
    """Return the request and its plan. Raises InvalidRequestError that names the invalid field."""
    planned = reader.read(body_of(prompt, settings))
    if planned.webhook_url is not None:
        raise InvalidRequestError("webhook_url needs a server, which sends the event; leave it out", field="webhook_url")
    return planned


def generate(
    request: VideoRequest,
    *,
    plan: Plan,
    stages: "StageTable",
    watch: "Callable[[Step], Progress]",
) -> GeneratedVideo:
    """Run a request's plan and time its steps. `watch` is called as each step starts, and returns that step's progress callback."""
    from aiprod_components.local import run_plan

    ran: list[Step] = []
    starts: list[float] = []
    warnings: list[str] = []

    def timed(step: Step) -> "Progress":
        ran.append(step)  # not every step of a plan runs: a draft may be good enough already
        starts.append(time.perf_counter())
        return watch(step)

    video = run_plan(plan, stages=stages, watch=timed, warn=warnings.append)
    ends = [*starts[1:], time.perf_counter()]
    spans = zip(ran, starts, ends, strict=True)
    return GeneratedVideo(
        data=video.data,
        seed=request.seed,
        pipeline=request.pipeline,
        frames_sha256=video.frames_digest,
        seconds=ends[-1] - starts[0],
        timings=tuple(StageTime(step.name, step.call.stage, end - start, step.call.left_out) for step, start, end in spans),
        media_type=video.media_type,
        warnings=tuple(dict.fromkeys(warnings)),
    )
