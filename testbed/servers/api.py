"""The real API with its service, database and files, without a cluster."""

import threading
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from fastapi import FastAPI
from fastapi.testclient import TestClient
from starlette.types import ASGIApp, Receive, Scope, Send

from aiprod_components.architectures import make_family
from aiprod_components.stages import stages_of
from deployments.api.cluster_report import ClusterReport
from deployments.api.http.app import make_app
from deployments.api.http.server_routes import ClusterStatus, health_of
from deployments.api.peer_users import IS_OWNER_KEY
from deployments.config.families import LoadedFamilies
from deployments.config.settings import ApiArgs
from deployments.head.cluster import Cluster
from deployments.head.survey import Survey
from deployments.jobs.records import Claim, Job
from deployments.service.dispatchers import Dispatchers, DrainProgress
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.videos import VideoService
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
        findings = [{"kind": "cut", "at_seconds": 0.25, "text": "a hard cut at 0.25 s"}]
        output = {"prefix": prefix, "files": sizes, "frames_digest": "0" * 64, "findings": findings}
        self.storage.jobs.finish(Claim.of(job), output, list(receipts), 3600)


class IdleCluster:
    """A stand-in for what the API asks of a cluster: each stage has a replica, and no dispatcher answers."""

    def __init__(self, reader: RequestReader) -> None:
        self._families = reader.families

    def survey(self) -> Survey:
        places = [f"{name}.{stage}" for name, family in self._families.items() for stage in stages_of(family)]
        applications = dict.fromkeys((*self._families, "api"), "RUNNING")
        return Survey(applications, replicas=dict.fromkeys(places, 1), serving=frozenset(places))

    def fetch_weights(self, family: str, stages: object) -> dict[str, Any]:
        return {}

    def is_draining(self) -> bool:
        return False

    def session_folder(self) -> Path | None:
        return None

    def broadcast(self, method: str, *arguments: object) -> Any:
        async def results_async() -> list[Any]:
            return []

        return SimpleNamespace(results_async=results_async)


@dataclass
class DrainStandIn:
    """Remembers the order, as a cluster without dispatchers would."""

    is_draining: bool = False

    async def set_draining(self, is_draining: bool) -> None:
        self.is_draining = is_draining

    async def progress(self) -> DrainProgress:
        return DrainProgress(self.is_draining, jobs=0)


class OwnCalls:
    """A stand-in for the connection of a client that calls the application in this process: it is the owner's."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        has_server = "spec_version" in scope.get("asgi", {})
        await self._app(scope if has_server else {**scope, IS_OWNER_KEY: True}, receive, send)


def make_api(
    folder: Path, reader: RequestReader = READER, *, dispatchers: Dispatchers | None = None, cluster: Cluster | None = None, **settings: Any
) -> Api:
    """`settings` are fields of ApiArgs, such as keys=True. A `cluster` must also `broadcast` to its dispatchers."""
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
        return {**health_of(await applications()), "unplaced": {}} | await report.check_files()

    loaded = LoadedFamilies(reader.families, reader.load_errors, default=args.families[0].name)
    asked: Any = cluster or IdleCluster(reader)
    report = ClusterReport(args, loaded, storage, cluster=asked, dispatchers=asked)
    service = VideoService(args, reader, storage, dispatchers or Dispatchers(wake, cancel, DrainStandIn()))
    status = ClusterStatus(
        readiness,
        report.graph,
        report.metrics,
        report.sent_steps,
        cancelled_as=args.cancelled_as,
        allowed_origins=args.allowed_origins,
        public_url=args.public_url,
    )
    app = make_app(service, reader, status)
    app.add_middleware(OwnCalls)
    api = Api(app, service, storage, reader, args)
    return api
