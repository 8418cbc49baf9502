"""All HTTP routes. Each calls one operation of the video service; requests and answers follow OpenAI's video API."""

import time
from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Annotated, Any, Literal

from fastapi import FastAPI, Header, Path, Query, Request
from fastapi.responses import JSONResponse, RedirectResponse, Response, StreamingResponse

from aiprod_components.errors import UnauthenticatedError
from aiprod_components.values import SOUND_TYPES
from deployments.api import explorer, playground
from deployments.api.bearer import bearer_key
from deployments.api.http import errors
from deployments.api.http.batch_routes import BatchRoutes
from deployments.api.http.bodies import read_body, read_ids
from deployments.api.http.documents import ANALYTICS, OF_BODIES, answers, describe_api, ref, tag_of, takes
from deployments.api.http.downloads import cache_headers, file_response
from deployments.api.http.etags import is_known
from deployments.api.http.images import images_object, make_images, read_images
from deployments.api.http.other_sites import allow_origins, refuse_origin
from deployments.api.http.poll_hint import poll_after
from deployments.api.http.streams import StreamResponse, event_stream
from deployments.api.http.video_headers import FILE_HEADERS, video_headers
from deployments.api.local_clients import check_local, is_loopback
from deployments.api.metrics_page import CONTENT_TYPE_LATEST
from deployments.api.tracing import TracedRequests
from deployments.config.settings import MOST_DAYS
from deployments.jobs.records import COMPLETED, Job
from deployments.service.answers import Status, Video, video_object
from deployments.service.auth import METRICS, READ, WRITE, Caller
from deployments.service.idempotency import LONGEST_KEY
from deployments.service.pages import MOST_LISTED, USUAL_LIMIT
from deployments.service.problems import Problem, problem_of_job
from deployments.service.reading.body import Body
from deployments.service.reading.request_reader import RequestReader
from deployments.service.videos import Created, VideoService
from deployments.service.waiting import created_for_waiting
from deployments.storage.file_names import describe_name
from deployments.version import RELEASE

MOST_WAIT = 300.0  # seconds that a GET may wait

SECURED = ("/v1/", "/metrics")

VideoId = Annotated[str, Path(description="The video's id.")]
IdempotencyKey = Annotated[
    str | None,
    Header(min_length=1, max_length=LONGEST_KEY, description="Makes a retry safe: the same key and body return the same video."),
]
JSON, EVENTS, PROMETHEUS = "application/json", "text/event-stream", "text/plain"
ANY_OBJECT = {"type": "object"}
EVENT = {
    "type": "object",
    "description": "A server-sent event. `video` carries a Video as JSON, `preview` an object with a data URL: {image: …}.",
    "properties": {"event": {"enum": ["video", "preview"]}, "data": {"type": "string", "contentMediaType": "application/json"}},
    "required": ["event", "data"],
}
FILE_TYPES = ("video/mp4", "image/png", "image/webp", "image/jpeg", *SOUND_TYPES.values())
REFUSED = (*OF_BODIES, 404, 409, 422, 507)  # what a request that creates a job may be answered
CREATED = answers({JSON: ref("Video")}, *REFUSED)


@dataclass(frozen=True)
class ClusterStatus:
    """Questions of the routes to the cluster: the answer of `/readyz`, the stages with their queues, the metrics.

    With `keys` every request needs an API key. Without, only clients on this machine are answered, whatever address the proxy listens on.
    In both cases a browser's page must be the server's own, or of `allowed_origins`.
    """

    readiness: Callable[[], Awaitable[dict[str, Any]]]
    graph: Callable[[], Awaitable[dict[str, Any]]]
    metrics: Callable[[], Awaitable[bytes]]
    keys: bool
    allowed_origins: Sequence[str] = ()


def make_app(service: VideoService, reader: RequestReader, cluster: ClusterStatus) -> FastAPI:
    """Make the FastAPI application of a service."""
    # FastAPI's own pages load scripts of another site, on the origin where the playground keeps an API key. `explorer` replaces them.
    pages: dict[str, Any] = {"docs_url": None, "redoc_url": None}
    # FastAPI's root spans would split the trace that begins at Serve's proxy.
    app = FastAPI(title="AIPROD", version=RELEASE, description="Video generation.", telemetry={"tracing": False}, **pages)
    app.add_middleware(TracedRequests)
    errors.install(app)
    Routes(service, cluster).add_to(app)
    app.openapi = cache(lambda: describe_api(app, reader))
    for page in (playground, explorer):
        page.mount(app, video_origins=service.content_origins)
    allow_origins(app, cluster.allowed_origins)
    return app


class Routes:
    """One method for each route. Fixed paths are added before those with an id in the same place."""

    def __init__(self, service: VideoService, cluster: ClusterStatus) -> None:
        self._service, self._cluster = service, cluster

    def add_to(self, app: FastAPI) -> None:
        file = {kind: {"type": "string", "format": "binary"} for kind in FILE_TYPES}
        whole = answers(file, 400, 404, 409, 416)
        content = {
            **whole,
            206: {**whole[200], "description": "The requested range."},
            302: {"description": "Redirect to the file in the artifact bucket."},
            304: {"description": "Not modified: the client's copy (`if-none-match`) is current."},
        }
        plain = answers({JSON: ANY_OBJECT})
        asks = takes("VideoRequest", "VideoForm")

        def add(method: str, path: str, act: Callable[..., Any], responses: dict[int | str, dict[str, Any]], **more: Any) -> None:
            secured = {"security": [{"key": []}]} if self._cluster.keys and path.startswith(SECURED) else {}
            extra, usual = {**secured, **more}, 200 if 200 in responses else 404
            options: dict[str, Any] = {"status_code": usual, "responses": responses, "openapi_extra": extra, "operation_id": act.__name__}
            app.add_api_route(path, act, methods=[method], response_class=Response, tags=[tag_of(path)], **options)
            if method == "GET":  # the server sends no body to HEAD, so the routes differ only where a body costs something
                app.add_api_route(path, act, methods=["HEAD"], response_class=Response, include_in_schema=False)

        add("POST", "/v1/videos", self.create_video, CREATED, **asks)
        add("GET", "/v1/videos", self.list_videos, answers({JSON: ref("VideoPage")}, 400, 404))
        made = answers(file, *REFUSED, headers=FILE_HEADERS)
        add("POST", "/v1/videos/sync", self.generate_video, made, **asks)
        add("POST", "/v1/videos/edits", self.edit_video, CREATED, **takes("EditRequest", "EditForm"))
        add("POST", "/v1/videos/extensions", self.extend_video, CREATED, **takes("ExtensionRequest", "ExtensionRequest"))
        add("POST", "/v1/videos/wait", self.wait_for_videos, answers({JSON: ref("EndedVideos")}, *OF_BODIES), **takes("VideoIds"))
        absent = {status: answer for status, answer in answers({}, 404).items() if status != 200}
        add("POST", "/v1/videos/characters", self.create_character, absent)
        add("GET", "/v1/videos/characters/{character_id}", self.get_character, absent)
        add("GET", "/v1/videos/{video_id}", self.get_video, answers({JSON: ref("Video")}, 400, 404))
        add("DELETE", "/v1/videos/{video_id}", self.delete_video, answers({JSON: ref("DeletedVideo")}, 404))
        add("GET", "/v1/videos/{video_id}/content", self.download_video, content)
        add("GET", "/v1/videos/{video_id}/stream", self.stream_video, whole)
        add("GET", "/v1/videos/{video_id}/events", self.watch_video, answers({EVENTS: EVENT}, 400, 404))
        add("POST", "/v1/videos/{video_id}/cancel", self.cancel_video, answers({JSON: ref("Video")}, 404, 409))
        add("POST", "/v1/videos/{video_id}/remix", self.remix_video, CREATED, **takes("RemixFields", "RemixFields"))
        add("POST", "/v1/videos/{video_id}/finish", self.finish_video, CREATED, **takes("FinishFields", required=False))
        add("POST", "/v1/images/generations", self.generate_images, answers({JSON: ref("Images")}, *REFUSED), **takes("ImageFields"))
        add("POST", "/v1/plans", self.plan_video, answers({JSON: ANY_OBJECT}, *OF_BODIES, 404), **asks)
        BatchRoutes(self._service.batches, self._caller).add_by(add)
        add("GET", "/v1/models", self.list_models, plain)
        add("GET", "/v1/graph", self.get_graph, plain)
        add("GET", "/v1/analytics", self.get_analytics, answers({JSON: ref("Analytics")}, 400))
        add("GET", "/metrics", self.get_metrics, answers({PROMETHEUS: {"type": "string"}}))
        add("GET", "/healthz", self.get_health, {200: plain[200]})
        app.add_api_route("/health", self.get_health, methods=["GET", "HEAD"], include_in_schema=False)
        add(
            "GET",
            "/readyz",
            self.get_readiness,
            {200: plain[200], 503: {**plain[200], "description": "An application starts or has failed."}},
        )

    async def create_video(self, request: Request, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video job. Returns at once; poll or stream its status."""
        return await self._create(self._service.create, request, idempotency_key)

    async def remix_video(self, request: Request, video_id: VideoId, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video with the seed and settings of another one and a new prompt."""
        return await self._create(partial(self._service.remix, video_id), request, idempotency_key)

    async def finish_video(self, request: Request, video_id: VideoId, idempotency_key: IdempotencyKey = None) -> Response:
        """Create the video of a completed draft. It goes on where that stopped, and has the frames of the same request made at once."""
        return await self._create(partial(self._service.finish, video_id), request, idempotency_key, may_be_empty=True)

    async def edit_video(self, request: Request, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video that follows the motion and outlines of a finished or uploaded video."""
        return await self._create(self._service.edit, request, idempotency_key)

    async def extend_video(self, request: Request, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a longer video that begins with a finished one and continues it."""
        return await self._create(self._service.extend, request, idempotency_key)

    async def generate_video(self, request: Request, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video, wait for it and return the file.

        Disconnecting cancels the job, unless the request has an idempotency key: then the job goes on, and a retry gets its video.
        Proxies end requests that are silent for long, often after a minute: create longer videos by `POST /v1/videos`.
        """
        started = time.perf_counter()
        caller = await self._caller(request, WRITE)
        body = await self._receive(request, caller)
        async with created_for_waiting(self._service, body, caller=caller, idempotency_key=idempotency_key) as created:
            del body  # its files are stored
            job = await self._service.ended(created.video["id"], caller=caller)
            if job.status != COMPLETED:
                return _failure(job)
            content = await self._service.content_of(job)
        headers = {
            **video_headers(video_object(job, position=None), seconds=time.perf_counter() - started),
            "content-length": str(content.size),
            "content-disposition": describe_name(content.name),
        }
        return StreamingResponse(content.read(0, content.size), media_type=content.media_type, headers=headers)

    async def generate_images(self, request: Request, idempotency_key: IdempotencyKey = None) -> Response:
        """Make pictures and wait for them, as OpenAI's images API does. Each is a job of one frame.

        Disconnecting cancels the jobs, unless the request has an idempotency key: then they go on, and a retry gets their pictures.
        """
        caller = await self._caller(request, WRITE)
        asked, bodies = read_images(await read_body(request))
        jobs = await make_images(self._service, bodies, caller=caller, idempotency_key=idempotency_key)
        if failed := next((job for job in jobs if job.status != COMPLETED), None):
            return _failure(failed)
        return JSONResponse(await images_object(self._service, jobs, asked, base_url=str(request.base_url)))

    async def list_videos(
        self,
        request: Request,
        after: Annotated[str | None, Query(description="Return the videos after this id: the previous page's `last_id`.")] = None,
        limit: Annotated[int, Query(ge=1, le=MOST_LISTED, description="Videos per page.")] = USUAL_LIMIT,
        order: Annotated[Literal["asc", "desc"], Query(description="Sort order, by creation time.")] = "desc",
        status: Annotated[Status | None, Query(description="Return only videos with this status.")] = None,
    ) -> Response:
        """List your videos, one page at a time."""
        caller = await self._caller(request, READ)
        return JSONResponse(await self._service.list(caller=caller, after=after, limit=limit, order=order, status=status))

    async def get_video(
        self,
        request: Request,
        video_id: VideoId,
        wait: Annotated[float, Query(ge=0, le=MOST_WAIT, description="Answer when the job has ended, or after so many seconds.")] = 0,
    ) -> Response:
        """Get a video job's status. Failed jobs answer 200 with `error` set.

        The header `openai-poll-after-ms` says when to ask again: after a tenth of the expected wait, from 0.5 to 30 s.
        """
        video = await self._service.get(video_id, caller=await self._caller(request, READ), wait=wait)
        return JSONResponse(video, headers=_poll_hint(video))

    async def wait_for_videos(
        self,
        request: Request,
        wait: Annotated[float, Query(ge=0, le=MOST_WAIT, description="Answer when a job has ended, or after so many seconds.")] = 0,
    ) -> Response:
        """Get those of many video jobs that have ended. Ask again with the other ids, and with new ones."""
        caller = await self._caller(request, READ)
        ids = read_ids(await read_body(request))
        with self._service.follow(caller) as followed:
            followed.add(ids)
            return JSONResponse(await followed.wait(wait))

    async def delete_video(self, request: Request, video_id: VideoId) -> Response:
        """Delete a video and its files. A running job is cancelled first."""
        return JSONResponse(await self._service.delete(video_id, caller=await self._caller(request, WRITE)))

    async def cancel_video(self, request: Request, video_id: VideoId) -> Response:
        """Cancel a video job. Returns once its computation has stopped."""
        return JSONResponse(await self._service.cancel(video_id, caller=await self._caller(request, WRITE)))

    async def download_video(
        self,
        request: Request,
        video_id: VideoId,
        variant: Annotated[Literal["video", "thumbnail", "spritesheet", "preview"], Query(description="Which file to return.")] = "video",
        wanted: Annotated[str | None, Header(alias="range", description="A single byte range: `bytes=FIRST-LAST`.")] = None,
        if_range: Annotated[
            str | None, Header(description="Apply `range` only if the ETag still matches; else return the whole file.")
        ] = None,
        if_none_match: Annotated[str | None, Header(description="ETags of your copies, or `*`: answers 304 if one is current.")] = None,
    ) -> Response:
        """Download the finished video, its thumbnail or spritesheet, or the latest preview."""
        content = await self._service.content(video_id, caller=await self._caller(request, READ), variant=variant)
        tag = f'"{content.etag}"'
        if is_known(tag, if_none_match=if_none_match):
            return Response(status_code=304, headers=cache_headers(tag))
        if request.method == "HEAD":  # answered here for a bucket's files too, whose links are signed for GET
            return file_response(content, None, tag=tag, is_head=True)
        if content.link:
            return RedirectResponse(content.link, 302)
        return file_response(content, wanted if if_range in (None, tag) else None, tag=tag)

    async def stream_video(
        self,
        request: Request,
        video_id: VideoId,
        offset: Annotated[int, Query(ge=0, description="The first byte to send. At the stream's end the answer is empty.")] = 0,
        length: Annotated[int | None, Query(ge=1, description="Bytes to send at most.")] = None,
    ) -> Response:
        """Play a video while it is made: a fragmented mp4, from its first finished chunk on. The answer begins with the first byte.

        Of a video without `stream`, or in one chunk, this is the finished file. If the job fails, the connection is broken off.
        The same happens if the video's beginning had to be made anew (`stream_broken`). Asking again then answers 409.
        """
        caller = await self._caller(request, READ)
        pieces = self._service.stream(video_id, caller=caller, offset=offset, length=1 if request.method == "HEAD" else length)
        return StreamResponse(await anext(pieces), pieces)

    async def watch_video(
        self,
        request: Request,
        video_id: VideoId,
        previews: Annotated[bool, Query(description="Send previews too. They are made only for videos whose client asks for them.")] = True,
    ) -> Response:
        """Stream a video job's status and previews as server-sent events until it ends."""
        caller = await self._caller(request, READ)
        events = self._service.watch(video_id, caller=caller, previews=previews)
        first = await anext(events)  # an unknown video is a 404, not a stream
        if request.method == "HEAD":
            await events.aclose()
        stream = () if request.method == "HEAD" else event_stream(first, events)
        return StreamingResponse(stream, media_type=EVENTS, headers={"cache-control": "no-store", "x-accel-buffering": "no"})

    async def create_character(self, request: Request) -> Response:
        """Not supported: this server has no characters."""
        return await self._refuse_characters(request)

    async def get_character(self, request: Request, character_id: Annotated[str, Path(description="The character's id.")]) -> Response:
        """Not supported: this server has no characters."""
        return await self._refuse_characters(request)

    async def _refuse_characters(self, request: Request) -> Response:
        await self._caller(request, READ)
        return errors.respond(
            Problem(404, "characters are not supported; describe them in the prompt, or use a LoRA", code="not_supported")
        )

    async def plan_video(self, request: Request) -> Response:
        """Plan a request without running it: its steps, their work, the seed, and the size and exact length of the video."""
        caller = await self._caller(request, READ)
        return JSONResponse(await self._service.describe_plan(await self._receive(request, caller), caller=caller))

    async def list_models(self, request: Request) -> Response:
        """List the served models with their pipelines, fields, defaults and limits."""
        await self._caller(request, READ)
        return JSONResponse(await self._service.models())

    async def get_graph(self, request: Request) -> Response:
        """Get each model's stages with their replicas and queues, and the number of live jobs."""
        await self._caller(request, READ)
        return JSONResponse({"families": await self._cluster.graph(), "jobs": await self._service.counts()})

    async def get_analytics(
        self, request: Request, days: Annotated[int, Query(ge=1, le=MOST_DAYS, description="Days to look back, today included (UTC).")] = 30
    ) -> Response:
        """Summarize the jobs that ended in a period: your own, or with scope `admin` those of all tenants."""
        found = await self._service.analytics(days, caller=await self._caller(request, READ))
        return JSONResponse(ANALYTICS.dump_python(found, mode="json"))

    async def get_metrics(self, request: Request) -> Response:
        """Get metrics in Prometheus format. Where API keys are required, needs scope `metrics`."""
        await self._caller(request, METRICS)
        return Response(await self._cluster.metrics(), media_type=CONTENT_TYPE_LATEST)

    async def get_health(self) -> Response:
        """Check liveness: answers 200 while the process runs. `/health` is the same."""
        return JSONResponse({"status": "alive"})

    async def get_readiness(self) -> Response:
        """Check readiness: 200 when every application runs or is scaled to zero, also while it replaces one of several replicas.

        `unplaced` names stages that no node can host, and why.
        `warning` is there while the cluster is drained, and while Ray's head does not answer: then this is its last answer.
        """
        health = await self._cluster.readiness()
        return JSONResponse(health, 200 if health["status"] == "ready" else 503)

    async def _create(
        self, operation: Callable[..., Awaitable[Created]], request: Request, key: str | None, *, may_be_empty: bool = False
    ) -> Response:
        caller = await self._caller(request, WRITE)
        created = await operation(await self._receive(request, caller, may_be_empty=may_be_empty), caller=caller, idempotency_key=key)
        headers = _poll_hint(created.video) | ({"idempotent-replayed": "true"} if created.replayed else {})
        return JSONResponse(created.video, headers=headers)

    async def _receive(self, request: Request, caller: Caller, *, may_be_empty: bool = False) -> Body:
        """Read a body that may have large files. Once it is whole, the service counts it."""
        with self._service.upload_room.hold(caller.tenant) as count:
            return await read_body(request, may_be_empty=may_be_empty, count=count)

    async def _caller(self, request: Request, scope: str) -> Caller:
        if not self._cluster.keys:
            _check_local(request, self._cluster.allowed_origins)
        return await self._service.authenticate(bearer_key(request.headers.get("authorization")), scope=scope)


def _check_local(request: Request, allowed_origins: Sequence[str]) -> None:
    """Raises UnauthenticatedError for clients on other machines, and for pages of other sites in a browser on this machine.

    The client's address alone would let any page in the operator's browser create videos, or read them after rebinding a name.
    """
    peer, host, origin = request.client.host if request.client else "", request.url.hostname or "", request.headers.get("origin")
    check_local(is_local=is_loopback(peer) and (host == "localhost" or is_loopback(host)), headers=request.headers.items())
    if origin is not None and origin not in (f"{request.url.scheme}://{request.url.netloc}", *allowed_origins):
        raise UnauthenticatedError(refuse_origin(origin))


def health_of(applications: dict[str, str], *, weakened: Container[str] = ()) -> dict[str, Any]:
    """The answer of `/readyz`, from Ray Serve's status of each application. Those that are `weakened` serve with fewer replicas."""
    is_ready = all(status == "RUNNING" or name in weakened for name, status in applications.items())
    return {"status": "ready" if is_ready else "starting", "applications": applications}


def _poll_hint(video: Video) -> dict[str, str]:
    return {"openai-poll-after-ms": str(round(1000 * poll_after(video, now=time.time())))}


def _failure(job: Job) -> Response:
    return errors.respond(problem_of_job(job), headers={"x-aiprod-video-id": job.id})
