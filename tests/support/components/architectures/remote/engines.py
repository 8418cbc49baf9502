"""Stand-ins for other servers of video models. Each speaks its server's dialect as it stands in that one's source; the video is ours.

`test_originals.py` runs the same tests against SGLang, FastVideo and their stand-ins.

A prompt that begins with "fail" fails, and one that begins with "wait" is made when `release` is set.
"""

import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from tests.support.bodies import footage
from tests.support.served import Server

VIDEO = footage()
SECOND = 0.02  # of FastVideo's clock, so that tests need not wait for real ones

TEXTS = ("prompt", "model", "size", "negative_prompt", "format")
WHOLE, REAL = ("num_frames", "seed", "num_inference_steps"), ("guidance_scale",)


class VllmOmni:
    """vLLM-Omni 0.30.0: answers about a failed job with the status of its error."""

    picture = "input_reference"
    texts = (*TEXTS, "aspect_ratio")
    whole = WHOLE
    created_status, failed_status = 200, 500
    working: tuple[str, int | None] = "in_progress", 0  # status and progress
    reason = "CUDA out of memory"  # of a failure

    def __init__(self, *, key: str | None = None) -> None:
        self.key, self.release = key, threading.Event()
        self.asked: list[dict[str, Any]] = []
        self.jobs: dict[str, dict[str, Any]] = {}
        self.ended: list[str] = []
        self.is_healthy = True
        routes = [
            Route("/health", self._health),
            Route("/v1/videos", self._create, methods=["POST"]),
            Route("/v1/videos/{id}", self._look),
            Route("/v1/videos/{id}", self._end, methods=["DELETE"]),
            Route("/v1/videos/{id}/content", self._content),
        ]
        self.app = Starlette(routes=routes)

    def refuse(self, status: int, message: str) -> Response:
        return JSONResponse({"detail": message}, status)

    async def fields_of(self, request: Request) -> dict[str, Any]:
        """The form's fields. Raises ValueError for one that the server does not know, or that has another type."""
        fields: dict[str, Any] = {}
        for name, value in (await request.form()).items():
            if not isinstance(value, str):
                assert name == self.picture and value.content_type == "image/png"
                fields[name] = await value.read()
            elif not value:  # FastAPI's forms take it for a missing field, and so does TensorRT-LLM
                continue
            elif name in self.whole:
                fields[name] = int(value)
            elif name in self.texts:
                fields[name] = value
            else:
                assert name in (*REAL, "fps"), name
                fields[name] = float(value)
        return fields

    def begin(self, job: dict[str, Any], fields: dict[str, Any]) -> None:
        """Nothing: jobs do not touch each other, and `record` tells each one's state by its prompt."""

    def error(self) -> Any:
        return {"code": 500, "message": self.reason}

    def record(self, job: dict[str, Any]) -> dict[str, Any]:
        """The job as `GET /v1/videos/ID` has it."""
        if job["prompt"].startswith("fail"):
            return {**job, "status": "failed", "error": self.error()}
        if job["prompt"].startswith("wait") and not self.release.is_set():
            return {**job, "status": self.working[0], "progress": self.working[1]}
        return {**job, "status": "completed", "progress": 100}

    async def _health(self, request: Request) -> Response:
        return Response(status_code=200 if self.is_healthy else 503)

    async def _create(self, request: Request) -> Response:
        if self.key is not None and request.headers.get("authorization") != f"Bearer {self.key}":
            return JSONResponse({"error": "Unauthorized"}, 401)
        try:
            fields = await self.fields_of(request)
        except ValueError:
            return JSONResponse(
                {"detail": [{"type": "int_parsing", "loc": ["body", "fps"], "msg": "Input should be a valid integer"}]}, 422
            )
        self.asked.append(fields)
        if fields["size"] == "64x4096":
            return self.refuse(400, "height must be at most 1080")
        job = {"id": f"video_{len(self.asked)}", "object": "video", "prompt": fields["prompt"], "status": "queued", "progress": 0}
        self.jobs[job["id"]] = job
        self.begin(job, fields)
        return JSONResponse(job, self.created_status)

    async def _look(self, request: Request) -> Response:
        job = self.jobs.get(request.path_params["id"])
        if job is None:
            return self.refuse(404, "Video not found")
        record = self.record(job)
        return JSONResponse(record, self.failed_status if record["status"] == "failed" else 200)

    async def _content(self, request: Request) -> Response:
        return Response(VIDEO, media_type="video/mp4")

    async def _end(self, request: Request) -> Response:
        if self.jobs.pop(request.path_params["id"], None) is None:
            return self.refuse(404, "Video not found")
        self.ended.append(request.path_params["id"])
        return JSONResponse({"deleted": True})


class SglangDiffusion(VllmOmni):
    """SGLang-Diffusion 1.0.1: whole frames per second, and one worker that takes the jobs in order. A deleted job stops.

    With a `bucket`, it names that as the place of its files, and does not serve them.
    """

    texts = TEXTS
    whole = (*WHOLE, "fps")
    failed_status = 200
    working = "in_progress", 1
    reason = "Video generation failed"  # whatever it was

    def __init__(self, *, key: str | None = None) -> None:
        super().__init__(key=key)
        self.app.router.routes.append(Route("/v1/videos", self._list))
        self.bucket: str | None = None
        self._requests = deque[tuple[dict[str, Any], dict[str, Any]]]()  # that the worker has not finished, with their jobs
        self._videos: dict[str, dict[str, Any]] = {}  # the request whose video a job has got

    def begin(self, job: dict[str, Any], fields: dict[str, Any]) -> None:
        self._work()
        job |= {"created_at": int(time.monotonic() / SECOND), "completed_at": None, "url": None}
        self._requests.append((fields, job))

    def error(self) -> Any:
        return {"message": self.reason}

    def record(self, job: dict[str, Any]) -> dict[str, Any]:
        self._work()
        return job

    def _work(self) -> None:
        while self._requests:
            request, job = self._requests[0]
            if job["id"] in self.jobs and self._is_held(request):
                job["status"], job["progress"] = self.working
                return
            self._requests.popleft()
            self._finish(job, request)

    def _is_held(self, request: dict[str, Any]) -> bool:
        return request["prompt"].startswith("wait") and not self.release.is_set()

    def _finish(self, job: dict[str, Any], request: dict[str, Any]) -> None:
        if request["prompt"].startswith("fail"):
            job |= {"status": "failed", "error": self.error()}
            return
        job |= {"status": "completed", "progress": 100, "completed_at": int(time.monotonic() / SECOND)}
        job["url"] = self.bucket and f"{self.bucket}/{job['id']}.mp4"
        self._videos[job["id"]] = request

    async def _list(self, request: Request) -> Response:
        self._work()
        jobs = sorted(self.jobs.values(), key=lambda job: job["created_at"], reverse=True)
        return JSONResponse({"object": "list", "data": jobs[: int(request.query_params.get("limit", len(jobs)))]})

    async def _content(self, request: Request) -> Response:
        job = self.jobs.get(request.path_params["id"])
        if job is None or job["status"] != "completed":
            return self.refuse(404, "Video not found")
        if job["url"]:
            return self.refuse(400, f"Video has been uploaded to cloud storage. Please use the cloud URL: {job['url']}")
        asked = self._videos[job["id"]]
        width, height = (int(side) // 16 * 16 for side in asked["size"].split("x"))  # rounded down in silence, as for Wan
        return Response(footage(width, height, num_frames=(asked["num_frames"] - 1) // 4 * 4 + 1), media_type="video/mp4")


class FastVideo(SglangDiffusion):
    """FastVideo 0.2.1, whose routes are SGLang's. A job is `queued` until it has ended.

    Each job's thread sends its request to the one worker, and then reads from the pipe that all threads read. The worker answers in
    order, and any waiting thread may get an answer: here the newest does. Deleting a job forgets its record; thread and work go on.
    An error of the model, as for a prompt that begins with "crash" or a side that 16 does not divide, ends the server: it is away for
    one look, and then back without jobs.
    """

    reason = "No space left on device"

    def __init__(self, *, key: str | None = None) -> None:
        super().__init__(key=key)
        self.max_concurrent, self._is_away = 0, False
        self._readers: list[dict[str, Any]] = []

    def begin(self, job: dict[str, Any], fields: dict[str, Any]) -> None:
        if fields["prompt"].startswith("crash") or any(int(side) % 16 for side in fields["size"].split("x")):
            self.jobs.clear()
            self._is_away = True
            return
        super().begin(job, fields)
        self._readers.append(job)
        self.max_concurrent = max(self.max_concurrent, len(self._readers))

    def _work(self) -> None:
        while self._requests and not self._is_held(self._requests[0][0]):
            self._finish(self._readers.pop(), self._requests.popleft()[0])

    async def _look(self, request: Request) -> Response:
        was_away, self._is_away = self._is_away, False
        return Response(status_code=502) if was_away else await super()._look(request)


class TensorRtLlm(VllmOmni):
    """TensorRT-LLM: states and errors of its own, another name for the picture, and AVI unless it is asked for mp4."""

    texts = TEXTS
    picture = "image_reference"
    created_status, failed_status = 202, 200
    working = "generating", None

    def refuse(self, status: int, message: str) -> Response:
        return JSONResponse({"object": "error", "message": message, "type": "BadRequestError", "param": None, "code": status}, status)

    async def fields_of(self, request: Request) -> dict[str, Any]:
        fields = await super().fields_of(request)
        assert fields.pop("format") == "mp4"
        return fields

    def error(self) -> Any:
        return self.reason


STAND_INS = {"vllm-omni": VllmOmni, "sglang": SglangDiffusion, "fastvideo": FastVideo, "tensorrt-llm": TensorRtLlm}


@contextmanager
def running(engine: Any, *, port: int | None = None) -> Iterator[Server]:
    """The stand-in on a port of its own."""
    server = Server(engine, port=port)
    server.start()
    try:
        yield server
    finally:
        server.stop()
