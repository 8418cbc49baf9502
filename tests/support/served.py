"""the real API on this machine: its service, database and files, and a worker in place of the dispatcher and its stages

    with serving(make_api(folder)) as server:
        Client(server.url).generate("a red ball")

A prompt that begins with "fail" fails, and one that begins with "wait" stays in its first draft until it is cancelled.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import uvicorn

from aiprod.cli.serving.local_server import free_port
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.request.video_request import VideoRequest
from deployments.dispatcher.job_planner import load_job_request
from deployments.jobs.records import Claim, Job, StepReceipt
from deployments.service import watcher
from deployments.storage.artifacts import preview_key
from testbed.servers.api import FAMILY, FILES, Api, Files
from tests.support.receipts import receipt
from tests.support.scripted import Scripted

SOUNDING = replace(FAMILY, name="sounding", grid=replace(FAMILY.grid, audio_rate=25.0))  # as finely as LTX-2: enough for a plan
SILENT = replace(FAMILY, name="silent", grid=replace(FAMILY.grid, audio_rate=0.0))
watcher.POLL_SECONDS = 0.05  # there is no dispatcher that says when a job has ended
ERROR = {"code": "worker_lost", "message": "the worker was lost three times; try again later"}


class Worker:
    """Makes an API's videos one after the other, step by step of their plans; a step of sampling takes `step_seconds`."""

    def __init__(self, api: Api, *, draw: Callable[[VideoRequest], Files] = lambda request: FILES, step_seconds: float = 0.0) -> None:
        self._api, self._draw, self._step_seconds = api, draw, step_seconds
        self._ended = threading.Event()

    def run(self) -> None:
        while not self._ended.is_set():
            self._api.work.wait(0.25)  # jobs that the service did not make, it does not announce
            self._api.work.clear()
            while (job := self._api.storage.jobs.claim("worker", 600, list(self._api.reader.families))) is not None:
                try:
                    self._make(job)
                except Exception as error:  # noqa: BLE001 - as in the dispatcher, the next job goes on
                    # A job that was deleted meanwhile has lost its uploads, and its claim: then this writes nothing.
                    self._api.storage.jobs.fail(Claim.of(job), {"code": "internal_error", "message": repr(error)}, [])

    def end(self) -> None:
        self._ended.set()
        self._api.work.set()

    def _make(self, job: Job) -> None:
        jobs, claim = self._api.storage.jobs, Claim.of(job)
        family = self._api.reader.families[job.family]
        request = load_job_request(job, family=family, storage=self._api.storage)
        files, steps = self._draw(request), plan_video(request, family=family, families=self._api.reader.families).steps
        if "thumbnail" in files:
            self._api.storage.artifacts.put(preview_key(job.id, job.attempt), files["thumbnail"][1])
        receipts: list[StepReceipt] = []
        for number, step in enumerate(steps):
            sampling = getattr(step.call, "sampling", None)
            total = len(sampling.sigmas) - 1 if sampling and self._step_seconds else 1
            started, at = time.perf_counter(), {"step": step.name, "stage": step.call.stage, "total": total}
            for done in range(total):
                percent = 100 * (number + done / total) // len(steps)
                preview = done // 3 + 1 if sampling and "thumbnail" in files else 0
                if not jobs.report(claim, {**at, "done": done, "percent": int(percent), "preview": preview}, receipts):
                    return
                self._ended.wait(self._step_seconds)
                while sampling and request.prompt.startswith("wait") and jobs.is_held(claim) and not self._ended.wait(0.03):
                    pass
            wrote = {"text": f"{request.prompt}, in detail"} if step.call.stage == "prompt_enhancer" else {}
            receipts.append(receipt(step.name, step.call.stage, run_seconds=time.perf_counter() - started, attempt=job.attempt, **wrote))
        if request.prompt.startswith("fail"):
            jobs.fail(claim, ERROR, receipts)
        else:
            self._api.finish(job, files, receipts)


@contextmanager
def working(api: Api, **options: Any) -> Iterator[None]:
    """A worker, with these options, for as long as the context lasts."""
    worker = Worker(api, **options)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.end()
        thread.join()


class Server(Scripted):
    """An API on a port of its own. It can be stopped and started again."""

    def __init__(self, api: Api, *, port: int | None = None) -> None:
        super().__init__(api.app)
        self.api, self.port = api, port or free_port()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def start(self) -> None:
        config = uvicorn.Config(self, host="127.0.0.1", port=self.port, log_level="critical", lifespan="off", timeout_graceful_shutdown=0)
        self._server = uvicorn.Server(config)
        self._thread = threading.Thread(target=self._server.run, daemon=True)
        self._thread.start()
        while not self._server.started:
            time.sleep(0.005)

    def stop(self) -> None:
        self._server.should_exit = True
        self._thread.join(timeout=10)


@contextmanager
def serving(api: Api, *, port: int | None = None, **options: Any) -> Iterator[Server]:
    """An API over HTTP, and its worker with these options."""
    server = Server(api, port=port)
    with working(api, **options):
        server.start()
        try:
            yield server
        finally:
            server.stop()
