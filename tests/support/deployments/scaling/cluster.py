"""The graph on several raylets of this machine, each with a label and GPUs that Ray only counts.

Another process has the raylets and queries Ray; this one uses the API and observes.
"""

import asyncio
import os
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2

from deployments.local.cluster import without_dashboard
from testbed.servers.forked_workers import forking
from tests.support.graph import ENVIRONMENT, MODULES, TIMEOUT, graph_config, serve_client
from tests.support.held import Ask, Held, held
from tests.support.loopback import LOOPBACK

LABEL = "aiprod-pool"
# Pool -> its GPUs, which Ray counts and torch does not see.
POOLS = {"small": 1, "denoise": 3, "refine": 2}  # the first has the API too
# Stage -> its pool, its share of a GPU, and how many there may be.
STAGES: dict[str, tuple[str, float, int]] = {
    "text_encoder": ("small", 0.2, 1),
    "vae_encoder": ("small", 0.2, 1),
    "denoiser": ("denoise", 1, 3),
    "upsampler": ("small", 0.2, 1),
    "refiner": ("refine", 1, 2),
    "vae_decoder": ("small", 0.2, 2),
}
DELAYS = {"upscale_delay_s": 0, "downscale_delay_s": 0, "downscale_to_zero_delay_s": 5, "look_back_period_s": 2, "metrics_interval_s": 0.5}
POLICY = {
    "policy_function": "deployments.autoscaling:WorkPolicy",
    "policy_kwargs": {"horizon_seconds": 3, "smoothing_seconds": 1},
}
SLOTS = 10


def pooled_config() -> dict[str, Any]:
    """The product's own: every stage in its pool, none at first, scaled by our policy."""
    config = graph_config()
    miniature, api = config["applications"]
    miniature["autoscaling_policy"] = POLICY
    for deployment in miniature["deployments"]:
        deployment["ray_actor_options"] = {"num_cpus": 0.01, "label_selector": {LABEL: "small"}}
        if deployment["name"] in STAGES:
            pool, share, maximum = STAGES[deployment["name"]]
            deployment.pop("num_replicas", None)
            deployment["autoscaling_config"] = {"min_replicas": 0, "max_replicas": maximum, "target_ongoing_requests": 1, **DELAYS}
            deployment["ray_actor_options"] = {"num_cpus": 0.01, "num_gpus": share, "label_selector": {LABEL: pool}}
    for deployment in api["deployments"]:
        deployment["ray_actor_options"] = {"num_cpus": 0.01, "label_selector": {LABEL: "small"}}
        if deployment["name"] == "dispatcher":
            deployment["user_config"]["slots"] = SLOTS
            deployment["health_check_timeout_s"] = 3 * TIMEOUT  # a test stops its process, which Serve is not to replace
    return config


@dataclass(frozen=True)
class Sample:
    """A look at the stages: the replicas of each by Serve's state of them, which end, on which nodes they run, how many are aimed at."""

    at: float
    states: Mapping[str, Counter[str]]
    stopping: Mapping[str, set[str]]
    nodes: Mapping[str, set[str]]
    targets: Mapping[str, int]

    def running(self, stage: str) -> int:
        return self.states[stage]["RUNNING"]


@dataclass
class PooledCluster:
    """The graph on raylets, from outside."""

    url: str
    ask: Ask
    config: dict[str, Any]

    def client(self) -> httpx2.Client:
        return httpx2.Client(base_url=self.url, timeout=TIMEOUT, **LOOPBACK)

    def deployments(self, application: str = "miniature") -> dict[str, Any]:
        return self.ask("details")[application]["deployments"]

    def sample(self) -> Sample:
        stages = {name: told for name, told in self.deployments().items() if name in STAGES}
        states = {name: Counter(each["state"] for each in told["replicas"]) for name, told in stages.items()}
        ends = {name: {each["replica_id"] for each in told["replicas"] if each["state"] == "STOPPING"} for name, told in stages.items()}
        nodes = {name: {each["node_id"] for each in told["replicas"] if each["state"] == "RUNNING"} for name, told in stages.items()}
        return Sample(time.monotonic(), states, ends, nodes, {name: told["target_num_replicas"] for name, told in stages.items()})

    def wait_until(self, holds: Callable[[Sample], bool]) -> Sample:
        deadline = time.monotonic() + TIMEOUT
        while not holds(sample := self.sample()):
            assert time.monotonic() < deadline, (sample.targets, sample.states)
            time.sleep(0.2)
        return sample

    @contextmanager
    def watched(self) -> Iterator[list[Sample]]:
        """A sample four times a second, while the block runs."""
        samples, over = [self.sample()], threading.Event()

        def watch() -> None:
            while not over.wait(0.25):
                samples.append(self.sample())

        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield samples
        finally:
            over.set()
            thread.join()


@contextmanager
def pooled_cluster(config: dict[str, Any], *, pools: Mapping[str, int], data: Path) -> Iterator[PooledCluster]:
    """Raises RuntimeError when it does not get ready."""
    with held(_pooled, config, dict(pools), data) as (url, ask):
        yield PooledCluster(url, ask, config)


@contextmanager
def _pooled(config: dict[str, Any], pools: Mapping[str, int], data: Path) -> Iterator[Held]:
    with tempfile.TemporaryDirectory(prefix="r", dir="/tmp", ignore_cleanup_errors=True) as folder:
        os.environ.update(ENVIRONMENT, AIPROD_DATA=str(data), RAY_TMPDIR=folder)  # not where others look for a cluster
        os.environ["AIPROD_DEVICE"] = "cpu"  # in the place of the GPUs that Ray only counts
        os.environ["RAY_AUTH_TOKEN"] = "of-tests"  # from 2.61 on Ray's Cluster asks for one, and would write it to the home folder
        with forking(Path(os.environ["RAY_TMPDIR"]), MODULES) as forked, _raylets(config, pools, forked) as actions:
            yield f"http://127.0.0.1:{config['http_options']['port']}", actions


@contextmanager
def _raylets(config: dict[str, Any], pools: Mapping[str, int], forked: dict[str, str]) -> Iterator[dict[str, Callable[..., Any]]]:
    import ray
    from ray import serve
    from ray.cluster_utils import Cluster
    from ray.serve.schema import ServeDeploySchema

    raylets, calls = Cluster(shutdown_at_exit=True), list[Any]()

    def add(pool: str, gpus: int) -> None:
        more: dict[str, Any] = {**without_dashboard(), "dashboard_agent_listen_port": None, "node_ip_address": "127.0.0.1"}
        raylets.add_node(num_cpus=1, num_gpus=gpus, labels={LABEL: pool}, object_store_memory=100_000_000, **more)

    def deploy(changed: dict[str, Any]) -> None:
        serve_client().deploy_apps(ServeDeploySchema.model_validate(changed))

    try:
        for pool, gpus in pools.items():
            add(pool, gpus)
        ray.init(address=raylets.address, namespace="serve", log_to_driver=False, runtime_env=forked)
        with suppress(TimeoutError):  # as in tests/support/graph.py
            serve.start(proxy_location="HeadOnly", http_options=config["http_options"], grpc_options=config["grpc_options"])
        deploy(config)
        yield {
            "deploy": deploy,
            "add": add,
            "details": lambda: _plain(serve_client().get_serve_details()["applications"]),
            "call": lambda body, count: calls.extend(_call_family(body, count)),
            "cancel": lambda: [call.cancel() for call in calls] and None,
            "labels": lambda: {node["NodeID"]: node["Labels"].get(LABEL) for node in ray.nodes() if node["Alive"]},
        }
    finally:
        ray.shutdown()  # and not Serve first, in order: nobody will need it again
        raylets.shutdown()


def _call_family(body: Mapping[str, Any], count: int) -> list[Any]:
    """Run so many plans on the family's stages, of which no dispatcher knows. Return their futures."""
    from aiprod.capacity.simulation.graph import plan_of
    from aiprod_components.architectures import make_family
    from deployments.dispatcher.plan_runner import run_plan
    from deployments.head.stages import find_stages
    from deployments.service.parsing.request_reader import RequestReader

    plan = plan_of(dict(body), reader=RequestReader({"miniature": make_family("miniature")}))
    stages = find_stages("miniature", stages={step.stage_id for step in plan.steps})
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return [asyncio.run_coroutine_threadsafe(run_plan(plan, handles=stages), loop) for _ in range(count)]


def _plain(applications: Mapping[str, Any]) -> dict[str, Any]:
    """Return what the tests look at of Serve's record, in types that every process knows."""
    return {
        name: {
            "status": str(told["status"]),
            "deployments": {
                deployment: {
                    "target_num_replicas": each["target_num_replicas"],
                    "replicas": [
                        {
                            "state": str(replica["state"]).rpartition(".")[2],
                            **{key: replica.get(key) for key in ("replica_id", "node_id", "pid")},
                        }
                        for replica in each["replicas"]
                    ],
                }
                for deployment, each in told["deployments"].items()
            },
        }
        for name, told in applications.items()
    }
