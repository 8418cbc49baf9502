"""Answer the calls that users' programs make through a Serve handle: `serve.get_app_handle("api").generate.remote(…)`.

Each call makes an ordinary job, as `POST /v1/videos/sync` does. Ray pickles results and errors, so the caller must import their
classes. These classes must stay outside `deployments`, because the caller may have its own package of that name.
"""

import asyncio
import io
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import cast

from aiprod_client.responses import video_of
from aiprod_client.settings import FILE_LISTS, FILES, Shot, VideoSettings, as_list
from aiprod_client.video import GeneratedFrames, GeneratedVideo, time_of
from aiprod_components import errors
from aiprod_components.errors import AiprodError, InvalidRequestError, Subcode, shown
from aiprod_components.media.output.npy import read_npy
from aiprod_components.values import NPY
from deployments.api.failed_requests import report_error
from deployments.api.request_metrics import measure_request
from deployments.jobs.records import COMPLETED, Job
from deployments.service.auth import WRITE, Caller
from deployments.service.documents.videos import Video, video_object
from deployments.service.parsing.body import Body
from deployments.service.parsing.settings_body import body_of
from deployments.service.problems import is_unexpected, problem_of_job
from deployments.service.sync_requests import create_for_waiting_client
from deployments.service.videos import VideoService
from deployments.telemetry.traces import request_span

PROTOCOL = "handle"  # the label of these calls in the metrics
MAX_CONCURRENT_READS = 2  # limits memory: a video file is held whole until Ray has put it into the object store
# The class of the error that a caller gets, by the code of its job's error. Any other code gives VideoFailedError.
ERROR_BY_CODE: dict[str, type[AiprodError]] = {
    kind.code: kind for kind in vars(errors).values() if isinstance(kind, type) and issubclass(kind, AiprodError) and "code" in vars(kind)
}


class HandleCalls:
    """Makes videos for callers inside the cluster. If the server has API keys, these callers need a key too, to identify their tenant."""

    def __init__(self, service: VideoService) -> None:
        self._service = service
        self._reads = asyncio.Semaphore(MAX_CONCURRENT_READS)

    async def generate(
        self, prompt: str, settings: VideoSettings = VideoSettings(), *, api_key: str | None = None, idempotency_key: str | None = None
    ) -> GeneratedVideo:
        """Create a job, wait for it, and return its file. Raises only AiprodErrors."""
        started = time.perf_counter()
        with _answering("generate"):
            caller = await self._authenticate(api_key)
            _check_arguments(prompt, settings)
            video, data = await self._make(prompt, settings, caller, idempotency_key)
            return GeneratedVideo(
                data=data,
                seed=video["seed"],
                pipeline=video["pipeline"],
                frames_sha256=video["frames_sha256"] or "",
                seconds=time.perf_counter() - started,
                timings=tuple(map(time_of, video_of(dict(video)).stages)),
                media_type=video["media_type"] or "",
                id=video["id"],
                warnings=tuple(video["warnings"]),
            )

    async def generate_frames(
        self, prompt: str, settings: VideoSettings = VideoSettings(), *, api_key: str | None = None, idempotency_key: str | None = None
    ) -> GeneratedFrames:
        """Create a job whose file holds the raw frames, wait for it, and return them as an array. Raises only AiprodErrors."""
        with _answering("generate_frames"):
            caller = await self._authenticate(api_key)
            _check_arguments(prompt, settings)
            if settings.output_format not in (None, NPY):
                problem = f"must be {NPY} for raw frames, got {shown(settings.output_format)}"
                raise InvalidRequestError.about("output_format", problem, hint="leave it out, or call generate")
            video, data = await self._make(prompt, replace(settings, output_format=NPY), caller, idempotency_key)
            return GeneratedFrames(
                pixels=read_npy(data),
                fps=video["fps"],
                seed=video["seed"],
                frames_sha256=video["frames_sha256"] or "",
                id=video["id"],
                warnings=tuple(video["warnings"]),
            )

    async def _authenticate(self, api_key: str | None) -> Caller:
        try:
            return await self._service.authenticate(api_key, scope=WRITE)
        except errors.UnauthenticatedError as error:
            if error.subcode != Subcode.KEY_MISSING:
                raise
            raise errors.UnauthenticatedError(error.problem, hint='pass it as api_key="ap_…"', subcode=error.subcode) from None

    async def _make(self, prompt: str, settings: VideoSettings, caller: Caller, idempotency_key: str | None) -> tuple[Video, bytes]:
        """Return a completed video and its file. Cancelling this call cancels the job, unless it has an idempotency key."""
        body = await asyncio.to_thread(_body_of, prompt, settings)
        async with create_for_waiting_client(self._service, body, caller=caller, idempotency_key=idempotency_key) as created:
            del body  # its files are stored
            job = await self._service.ended(created.video["id"], caller=caller)
            if job.status == COMPLETED:
                return video_object(job, queue_position=None), await self._read_file(job)
        raise _error_of(job)

    async def _read_file(self, job: Job) -> bytes:
        content = await self._service.content_of(job)
        file = io.BytesIO()
        async with self._reads:
            async for chunk in content.read(0, content.size):
                file.write(chunk)
        return file.getvalue()


@contextmanager
def _answering(operation: str) -> Iterator[None]:
    """Count and trace a call. An unexpected error goes to the log, and becomes an AiprodError without its details."""
    with measure_request(PROTOCOL, operation) as counted, request_span(None, f"{PROTOCOL} {operation}", {}) as span:
        try:
            yield
        except Exception as error:
            problem = report_error(error, request=f"{operation} by a Serve handle")
            counted.answer(problem.status)
            span.error = problem.code if problem.status >= 500 else None
            if is_unexpected(error):
                raise AiprodError(problem.message) from None
            raise
        counted.answer(200)


def _check_arguments(prompt: object, settings: object) -> None:
    """Raise InvalidRequestError for an argument of a wrong type, or for a file that is given by its path."""
    if not isinstance(prompt, str):
        raise InvalidRequestError.about("prompt", f"must be a text, got {type(prompt).__name__}")
    if not isinstance(settings, VideoSettings):
        raise InvalidRequestError.about("settings", f"must be a VideoSettings, got {type(settings).__name__}")
    for name, media in _media_of(settings).items():
        for medium in media:
            # A path would be opened here, on the ingress's node and with the server's rights.
            if medium is not None and not isinstance(medium, bytes):
                hint = "the server does not open a caller's paths, so pass Path(…).read_bytes()"
                raise InvalidRequestError.about(name, f"must be a file's bytes, got {shown(medium)}", hint=hint)


def _media_of(settings: VideoSettings) -> dict[str, Iterable[object]]:
    """Return the files of each setting that has any. Raises InvalidRequestError for a list of a wrong type."""
    single = {name: [getattr(settings, name)] for name in FILES}
    lists = {name: _items_of(settings, name) for name in FILE_LISTS}
    for index, shot in enumerate(_items_of(settings, "shots")):
        if not isinstance(shot, Shot) or not isinstance(cast(object, shot.settings), VideoSettings):
            raise InvalidRequestError.about(f"shots.{index}", f"must be a Shot with VideoSettings, got {shown(shot)}")
        own = {"video": [shot.video], **_media_of(shot.settings)}
        single |= {f"shots.{index}.{name}": list(media) for name, media in own.items()}
    return {**single, **lists, "keyframes": [getattr(keyframe, "picture", keyframe) for keyframe in _items_of(settings, "keyframes")]}


def _items_of(settings: VideoSettings, name: str) -> Sequence[object]:
    """Return the items of a setting that is a list. An iterator is refused, since checking its files would use them up."""
    value = getattr(settings, name)
    items: Sequence[object] = () if value is None else as_list(value)
    if not isinstance(items, list | tuple):
        raise InvalidRequestError.about(name, f"must be a list or a tuple, got {type(value).__name__}", hint="pass list(…)")
    return items


def _body_of(prompt: str, settings: VideoSettings) -> Body:
    try:
        return body_of(prompt, settings)
    except ValueError as error:  # `more` repeats a setting
        raise InvalidRequestError(str(error), field="more") from None


def _error_of(job: Job) -> AiprodError:
    """Return the error of a job that failed or was cancelled."""
    problem = problem_of_job(job)
    if job.error is None:
        return errors.CancelledError(problem.message)
    error = ERROR_BY_CODE.get(problem.code, AiprodError)(f"video {job.id} failed: {problem.message}")
    # An error that counts as unexpected would be hidden from the caller, although the job's message is meant for it.
    return errors.VideoFailedError(f"video {job.id} failed ({problem.code}): {problem.message}") if is_unexpected(error) else error
