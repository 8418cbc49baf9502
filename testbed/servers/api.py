"""The real API with its service, database and files, without a cluster."""

import threading
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fastapi import FastAPI
from fastapi.testclient import TestClient

from aiprod_components.architectures import make_family
from deployments.api.http.app import make_app
from deployments.api.http.server_routes import ClusterStatus, health_of
from deployments.api.metrics_page import page
from deployments.config.settings import ApiArgs
from deployments.jobs.records import Claim, Job
from deployments.service.reading.request_reader import RequestReader
from deployments.service.videos import Dispatchers, VideoService
from deployments.storage.artifacts import file_key, video_prefix
from deployments.storage.stores import Storage, open_storage

FAMILY = make_family("miniature")
READER = RequestReader({FAMILY.name: FAMILY}).prepare()
VIDEO = bytes(range(256)) * 2500  # an mp4, as far as clients know: two whole gRPC chunks and a part of one
Files = Mapping[str, tuple[str, bytes]]  # by variant: media type and content
FILES: Files = {"video": ("video/mp4", VIDEO), "thumbnail": ("image/webp", b"thumbnail"), "spritesheet": ("image/jpeg", b"spritesheet")}


@dataclass
class Api:
    """The service and its storage, without a cluster. Tests may claim and finish jobs themselves."""

    app: FastAPI
    service: VideoService
    storage: Storage
    reader: RequestReader
    args: ApiArgs
    cancelled: list[str] = field(default_factory=list)
    woken: int = 0
    work: threading.Event = field(default_factory=threading.Event)  # there may be a new job

    def client(self, key: str | None = None) -> TestClient:
        headers = {} if key is None else {"authorization": f"Bearer {key}"}
        origin: Any = {"client": ("127.0.0.1", 50_000), "base_url": "http://127.0.0.1"}
        return TestClient(self.app, raise_server_exceptions=False, headers=headers, **origin)

    def key(self, tenant: str, *scopes: str) -> str:
        secret, _ = self.storage.keys.create(tenant, "test", scopes or ("read", "write"), None)
        return secret

    def claim(self) -> Job:
        """The next job, as a dispatcher would take it; a stage has begun with it."""
        job = self.storage.jobs.claim("tester", 60, list(self.reader.families))
        assert job is not None
        assert self.storage.jobs.report(Claim.of(job), progress={"percent": 1, "step": "draft", "stage": "denoiser", "done": 1, "total": 2})
        return job

    def finish(self, job: Job, files: Files = FILES, receipts: Any = ()) -> None:
        prefix = video_prefix(job.id, job.attempt)
        for name, (_, content) in files.items():
            self.storage.artifacts.put(file_key(prefix, name), content)
        sizes = {name: [kind, len(content)] for name, (kind, content) in files.items()}
        findings = [{"kind": "cut", "at_seconds": 0.25, "text": "another picture at 0.25 s"}]
        output = {"prefix": prefix, "files": sizes, "frames_digest": "0" * 64, "findings": findings}
        self.storage.jobs.finish(Claim.of(job), output, list(receipts), 3600)


def make_api(folder: Path, reader: RequestReader = READER, *, dispatchers: Dispatchers | None = None, **settings: Any) -> Api:
    """`settings` are fields of ApiArgs, such as keys=True."""
    args = ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(folder), **settings})
    storage = open_storage(args)

    async def wake() -> None:
        api.woken += 1
        api.work.set()

    async def cancel(job_id: str) -> None:
        api.cancelled.append(job_id)

    async def applications() -> dict[str, str]:
        return {"miniature": "RUNNING", "api": "RUNNING"}

    async def readiness() -> dict[str, Any]:
        return {**health_of(await applications()), "unplaced": {}}

    async def graph() -> dict[str, Any]:
        return {"miniature": {"status": "RUNNING", "stages": []}}

    async def metrics() -> bytes:
        return page(
            storage.gauges.read(),
            args=args,
            applications=await applications(),
            graph=await graph(),
            counters=[],
            disks=storage.measure_disks(),
        )

    service = VideoService(args, reader, storage, dispatchers or Dispatchers(wake, cancel))
    cluster = ClusterStatus(
        readiness,
        graph,
        metrics,
        keys=args.keys,
        cancelled_as=args.cancelled_as,
        allowed_origins=args.allowed_origins,
        public_url=args.public_url,
    )
    api = Api(make_app(service, reader, cluster), service, storage, reader, args)
    return api
