"""The stand-in for Ray Serve: real dispatchers and replicas get it as their `cluster`, and find each other in this process.

    cluster = ServeStandIn()
    cluster.deployment("miniature", "denoiser").start(StageReplica(family, "denoiser", cluster))
    cluster.start_dispatcher(args)

Health checks and updates happen when a test asks a deployment for them.
It has no autoscaling, and it passes arguments and results without copying them.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from deployments.api.cluster_drain import ClusterDrain
from deployments.autoscaling.live_work import LiveWork
from deployments.config.defaults import API, DISPATCHER, MODERATOR, SHARED, default_options
from deployments.config.settings import ApiArgs
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.head.cluster import Cluster
from deployments.head.survey import Survey
from deployments.messages.weights import StageWeights
from deployments.service.dispatchers import Dispatchers
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import READER, Api, make_api
from testbed.servers.serve_calls import Deployment, Process, Request

SHARED_APP = "shared"  # the application of the shared process


class ServeStandIn(Cluster):
    """A cluster of one machine. Tests may change these at any time:

    absent       the names of deployments that have no node: calls to them wait
    draining     whether an operator has drained the cluster
    has_head     while this event is cleared, questions to the head wait
    on_the_way   is awaited with each request before it is sent
    """

    def __init__(self) -> None:
        self.absent: set[str] = set()
        self.draining = False
        self.has_head = threading.Event()
        self.has_head.set()
        self.on_the_way: Callable[[Request], Awaitable[None]] | None = None
        self.deployments: dict[str, Deployment] = {}  # by APPLICATION.DEPLOYMENT
        self.weights: dict[tuple[str, str], StageWeights] = {}
        self.work: dict[str, LiveWork] = {}

    def deployment(self, application: str, name: str, *, ongoing: int | None = None) -> Deployment:
        """Return a deployment. A new one has no process yet, and the limits that the product gives to Serve."""
        key = f"{application}.{name}"
        if key not in self.deployments:
            ongoing = ongoing or default_options(name)["max_ongoing_requests"]
            new = Deployment(name, ongoing=ongoing, queued=default_options(name)["max_queued_requests"], on_the_way=self._delay)
            self.deployments.setdefault(key, new)
        return self.deployments[key]

    def share(self, family: str, stages: Iterable[str]) -> Deployment:
        """Put stages of a family into the deployment of the shared process, and return that."""
        shared = self.deployment(SHARED_APP, SHARED)
        self.deployments |= {f"{family}.{stage}": shared for stage in stages}
        return shared

    @property
    def dispatchers(self) -> Deployment:
        return self.deployment(API, DISPATCHER)

    def start_dispatcher(self, args: ApiArgs, **config: Any) -> Process:
        """Start a real dispatcher in a thread of its own. `config` is its `user_config`."""
        moderator: Any = None if args.moderation is None else self.deployment(API, MODERATOR)
        dispatcher = Dispatcher(args, moderator, self)
        process = self.dispatchers.start(dispatcher)
        process.run(dispatcher.reconfigure(config))
        return process

    def make_api(self, folder: Path, reader: RequestReader = READER, **settings: Any) -> Api:
        """Make an API that tells the dispatchers of new and cancelled jobs, as the ingress does."""

        async def wake() -> None:
            self.dispatchers.wake.remote()

        async def cancel(job_id: str) -> None:
            with suppress(RayError, RayServeException):
                await self.dispatchers.broadcast("cancel", job_id).results_async()

        drain = ClusterDrain(self, cast(Any, self))
        return make_api(folder, reader, dispatchers=Dispatchers(wake, cancel, drain), cluster=self, **settings)

    def broadcast(self, method: str, *arguments: object) -> Any:
        """Call all dispatchers that there are now."""
        return self.dispatchers.broadcast(method, *arguments)

    def shutdown(self) -> None:
        """Stop the processes that have threads of their own, dispatchers first, and delete all deployments."""
        for deployment in (self.dispatchers, *self.deployments.values()):
            for process in deployment.processes:
                process.stop()
        self.deployments.clear()
        self.on_the_way = None

    async def _delay(self, request: Request) -> None:
        while request.deployment in self.absent:
            await asyncio.sleep(0.01)
        if self.on_the_way is not None:
            await self.on_the_way(request)

    def survey(self) -> Survey:
        self.has_head.wait()
        deployments = self.deployments.copy()
        placed = {key: each for key, each in deployments.items() if each.name not in self.absent}
        replicas = {key: count for key, each in placed.items() if (count := len(each.serving))}
        return Survey(
            applications={key.rpartition(".")[0]: "RUNNING" for key in deployments},
            replicas=replicas,
            serving=frozenset(replicas),
            loading=frozenset(placed.keys() - replicas.keys()),
            shared_apps={key: SHARED_APP for key, each in deployments.items() if each.name == SHARED and key != f"{SHARED_APP}.{SHARED}"},
            max_ongoing_requests={key: each.ongoing for key, each in deployments.items()},
        )

    def is_draining(self) -> bool:
        self.has_head.wait()
        return self.draining

    def set_draining(self, is_draining: bool) -> None:
        self.has_head.wait()
        self.draining = is_draining

    def count_machines(self) -> int:
        return 1

    def find_stages(self, family: str, *, stages: Iterable[str], shared_apps: Mapping[str, str]) -> dict[str, Any]:
        return {stage: self.deployment(family, stage) for stage in stages}

    def peer(self, name: str) -> Any:
        async def handle() -> Deployment:
            return self.deployment(API, name)

        return SimpleNamespace(handle=handle)

    def connect_handle(self, handle: Any) -> Any:
        return handle

    def fetch_weights(self, family: str, stages: Iterable[str]) -> dict[str, StageWeights]:
        self.has_head.wait()
        return {stage: self.weights[family, stage] for stage in stages if (family, stage) in self.weights}

    def publish_weights(self, family: str, stage: str, weights: StageWeights) -> None:
        self.has_head.wait()
        self.weights[family, stage] = weights

    def publish_work(self, application: str, work: LiveWork) -> None:
        self.has_head.wait()
        self.work[application] = work
