"""HTTP and gRPC servers whose videos take as long as a test wants, by their number of frames."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import grpc
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route

from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import VideoServiceServicer, add_VideoServiceServicer_to_server
from tests.support.scripted import event
from tests.support.served import Server

LOOK_AGAIN = 0.01


@dataclass
class Videos:
    """The videos of both servers: their duration by number of frames, when they were requested, and which were cancelled."""

    seconds: dict[int, float]
    asked: list[tuple[str, int, float]] = field(default_factory=list[tuple[str, int, float]])
    cancelled: set[str] = field(default_factory=set[str])
    ends: dict[str, float] = field(default_factory=dict[str, float])
    lock: threading.Lock = field(default_factory=threading.Lock)

    def add(self, face: str, frames: int) -> str:
        with self.lock:
            name, now = f"{face}_{len(self.asked)}", time.perf_counter()
            self.asked.append((face, frames, now))
            self.ends[name] = now + self.seconds[frames]
        return name

    def status(self, name: str) -> str:
        if name in self.cancelled:
            return "cancelled"
        return "completed" if time.perf_counter() >= self.ends[name] else "in_progress"


def slow_app(videos: Videos) -> Starlette:
    """The HTTP server."""

    async def create(request: Request) -> Response:
        name = videos.add("http", (await request.json())["num_frames"])
        return JSONResponse({"id": name, "object": "video", "status": "queued"})

    async def cancel(request: Request) -> Response:
        videos.cancelled.add(request.path_params["name"])
        return JSONResponse({"id": request.path_params["name"], "object": "video", "status": "cancelled"})

    async def watch(request: Request) -> Response:
        return StreamingResponse(events(request.path_params["name"]), media_type="text/event-stream")

    async def events(name: str) -> AsyncIterator[bytes]:
        yield event("video", {"id": name, "status": "in_progress"})
        while (status := videos.status(name)) == "in_progress":
            await asyncio.sleep(LOOK_AGAIN)
        yield event("video", {"id": name, "status": status})

    async def download(request: Request) -> Response:
        return Response(b"a video", media_type="video/mp4")

    async def ready(request: Request) -> Response:
        return JSONResponse({"status": "ready", "applications": {"miniature": "RUNNING", "api": "RUNNING"}})

    video = "/v1/videos/{name}"
    return Starlette(
        routes=[
            Route("/v1/videos", create, methods=["POST"]),
            Route(f"{video}/cancel", cancel, methods=["POST"]),
            Route(f"{video}/events", watch),
            Route(f"{video}/content", download),
            Route("/readyz", ready),
        ]
    )


class SlowServicer(VideoServiceServicer):
    """The gRPC server."""

    def __init__(self, videos: Videos) -> None:
        self._videos = videos

    def CreateVideo(self, request: Any, context: Any) -> pb.CreateVideoResponse:  # noqa: N802 - the RPC's name
        return pb.CreateVideoResponse(video=pb.Video(id=self._videos.add("grpc", request.num_frames)))

    def WatchVideo(self, request: Any, context: Any) -> Iterator[pb.VideoEvent]:  # noqa: N802
        yield pb.VideoEvent(video=pb.Video(id=request.id, status="IN_PROGRESS"))
        while (status := self._videos.status(request.id)) == "in_progress":
            time.sleep(LOOK_AGAIN)
        yield pb.VideoEvent(video=pb.Video(id=request.id, status=status.upper()))

    def CancelVideo(self, request: Any, context: Any) -> pb.Video:  # noqa: N802
        self._videos.cancelled.add(request.id)
        return pb.Video(id=request.id, status=pb.Video.CANCELLED)

    def DownloadVideo(self, request: Any, context: Any) -> Iterator[pb.VideoChunk]:  # noqa: N802
        yield pb.VideoChunk(data=b"a video")


@dataclass(frozen=True)
class Graph:
    """The addresses of both servers, and their videos."""

    url: str
    grpc: str
    videos: Videos
    http: Server


@contextmanager
def slow_graph(seconds: dict[int, float]) -> Iterator[Graph]:
    videos = Videos(seconds)
    server = grpc.server(ThreadPoolExecutor(64))
    add_VideoServiceServicer_to_server(SlowServicer(videos), server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    http = Server(SimpleNamespace(app=slow_app(videos)))
    http.start()
    yield Graph(http.url, f"127.0.0.1:{port}", videos, http)
    http.stop()
    server.stop(None).wait()
