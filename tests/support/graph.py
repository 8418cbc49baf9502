"""Run serve_config.yaml on the test session's own cluster, at other ports and with a second denoiser."""

import logging
import os
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml
from safetensors import safe_open
from safetensors.torch import load_file, save_file

from aiprod.cli.serving.local_server import free_port
from aiprod_components.architectures import ARCHITECTURES
from deployments import ray_internals
from deployments.config.defaults import SHARED_BUILDER
from deployments.local.cluster import start_ray
from deployments.local.worker_errors import wait_for_worker
from deployments.telemetry import span_export
from testbed.servers.forked_workers import forking
from tests.support.collector import Collector, collecting, sent_to
from tests.support.loopback import LOOPBACK

ROOT = Path(__file__).parents[2]
CONFIG = ROOT / "serve_config.yaml"
THREADS = 1  # the same everywhere: a sum in another order is another video
TIMEOUT = float(os.environ.get("AIPROD_TEST_PATIENCE", "400"))  # seconds, for the cluster to get ready
ENVIRONMENT = {
    "PYTHONPATH": str(ROOT),
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
    # Every process of an idle cluster does something ten times a second by default, beside all tests.
    "RAY_SERVE_CONTROL_LOOP_INTERVAL_S": "0.3",
    "RAY_SERVE_METRICS_EXPORT_INTERVAL_MS": "10000",
    "REPORTER_UPDATE_INTERVAL_MS": "15000",  # after which Ray's agent looks at every process of the machine again
    "RAY_SERVE_PROXY_READY_CHECK_TIMEOUT_S": "60",  # 5 by default, which a busy machine needs for imports alone
    "RAY_SERVE_HTTP_PROXY_CALLBACK_IMPORT_PATH": "deployments.api.front.http.middlewares",
    "RAY_LOG_MONITOR_MANY_FILES_THRESHOLD": "0",
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_prestart_worker_first_driver": "0",
}
MODULES = (  # slow imports that the workers of a server have in common
    *("fastapi", "grpc", "pandas", "pyarrow.json", "pydantic.v1", "opentelemetry.sdk.trace"),
    *("aiohttp", "requests", "yaml", "uvicorn", "httpcore2"),
    *("deployments.service.parsing.request_reader", "deployments.storage.stores"),
    "aiprod_components.stages.reward",
    *ARCHITECTURES["aiprod"].preloads,
)
NOTHING: Mapping[str, str] = {}


@dataclass(frozen=True)
class Graph:
    """The running graph."""

    url: str
    grpc_port: int
    seconds_to_ready: float
    data: Path
    session: Path  # Ray's own folder, in which it writes logs
    collector: Collector | None = None
    config: Mapping[str, Any] = field(default_factory=dict[str, Any])  # as it was deployed

    def client(self) -> httpx2.Client:
        return httpx2.Client(base_url=self.url, timeout=TIMEOUT, **LOOPBACK)

    def deploy(self, config: Mapping[str, Any], *, wait: bool = False) -> None:
        """Runs other applications, as `serve deploy` does; it returns at once, or when they run."""
        from ray import serve
        from ray.serve.schema import ServeDeploySchema

        serve_client().deploy_apps(ServeDeploySchema.model_validate(config))
        deadline = time.monotonic() + TIMEOUT
        while wait and {application.status for application in serve.status().applications.values()} != {"RUNNING"}:
            assert time.monotonic() < deadline, serve.status()
            time.sleep(0.5)


SHARED = ExitStack()
"""What `graph` started; closed when no further test needs it."""


@pytest.fixture(scope="session")
def graph(request: pytest.FixtureRequest) -> Iterator[Graph]:
    """One cluster for the whole session: it takes half a minute to start."""
    # Their imports take seconds.
    tested = [each for name, each in ARCHITECTURES.items() if any(f"/{name}/" in item.nodeid for item in request.session.items)]
    modules = [module for architecture in tested for module in architecture.preloads]
    with SHARED as stack:
        # This process must forget the collector too: each replica that is collected as garbage would wait for it, in any thread.
        stack.callback(span_export._create.cache_clear)
        folder, collector = stack.enter_context(tempfile.TemporaryDirectory()), stack.enter_context(collecting())
        running = stack.enter_context(running_graph(_test_config(Path(folder)), environment=sent_to(collector), modules=modules))
        yield replace(running, collector=collector)


@contextmanager
def running_graph(
    config: dict[str, Any], *, data: Path | None = None, environment: Mapping[str, str] = NOTHING, modules: Iterable[str] = ()
) -> Iterator[Graph]:
    """A graph by this config in a cluster of its own; what it keeps, it keeps in `data`. Its workers have also imported `modules`."""
    import ray
    from ray import serve
    from ray.serve.schema import ServeDeploySchema

    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="r", dir="/tmp", ignore_cleanup_errors=True))
        kept = data or Path(folder) / "data"
        for name, value in (ENVIRONMENT | {"AIPROD_DATA": str(kept), **environment}).items():
            patch.setenv(name, value)
        forked = stack.enter_context(forking(Path(folder), [*MODULES, *modules]))
        logs = start_ray(Path(folder), runtime_env=forked, num_cpus=3, object_store_memory=800_000_000, log_to_driver=False)
        try:
            wait_for_worker(logs)
            start = time.monotonic()
            with suppress(TimeoutError):  # Serve waits a minute for its proxy and goes on starting it; whether all is ready is asked below
                serve.start(proxy_location="HeadOnly", http_options=config["http_options"], grpc_options=config["grpc_options"])
            # As `serve run` does it.
            serve_client().deploy_apps(ServeDeploySchema.model_validate(config))
            url = f"http://127.0.0.1:{config['http_options']['port']}"
            _wait_until_ready(url, {application["name"] for application in config["applications"]})
            session = Path(folder) / "ray/session_latest"
            yield Graph(url, config["grpc_options"]["port"], time.monotonic() - start, kept, session, config=config)
        finally:
            ray.shutdown()  # and not Serve first, in order: nobody will need it again
            _silence_other_threads()


def _silence_other_threads() -> None:
    """Drop what Serve logs in the threads that outlive a cluster: they would report every ten seconds that it is gone."""
    left = set(threading.enumerate()) - {threading.current_thread()}
    logging.getLogger("ray.serve").addFilter(lambda _: threading.current_thread() not in left)


def serve_client() -> Any:
    """What Serve's own command line talks through."""
    return ray_internals.serve_client.load()()


def graph_config() -> dict[str, Any]:
    """The product's own, at ports of its own and with one thread everywhere and no batches, so that frames can be compared."""
    from deployments.config.serve_config import check_config

    config = check_config(CONFIG)
    config["http_options"]["port"] = free_port()
    config["grpc_options"]["port"] = free_port()
    for application in config["applications"]:
        for deployment in application["deployments"]:
            if "threads" in deployment.get("user_config", {}):
                deployment["user_config"]["threads"] = THREADS
                deployment["user_config"].pop("batch", None)
    return config


def write_shared_config(folder: Path) -> Path:
    """Write the product's config with all stages in one process, which starts in half the time."""
    config = yaml.safe_load(CONFIG.read_text(encoding="utf-8"))
    family, _ = config["applications"]
    family["import_path"] = SHARED_BUILDER
    family["args"] = {"families": [family["args"]]}
    family["deployments"] = [{"name": "stages", "user_config": {"threads": THREADS}, "ray_actor_options": {"num_cpus": 0.1}}]
    path = folder / "shared.yaml"
    path.write_text(yaml.safe_dump(config), encoding="utf-8")
    return path


def deployment_of(config: dict[str, Any], name: str) -> dict[str, Any]:
    """A deployment of a config, to be changed."""
    return next(d for application in config["applications"] for d in application["deployments"] if d["name"] == name)


def _test_config(folder: Path) -> dict[str, Any]:
    """Two denoisers, a LoRA whose videos fail, webhooks to this machine, logs as JSON, and replicas that come and go soon."""
    config = graph_config()
    config["logging_config"] = {"encoding": "JSON", "additional_log_standard_attrs": ["name"]}
    loras = write_overflowing_lora(folder)
    families, api = config["applications"]
    families["args"]["loras"] = api["args"]["families"][0]["loras"] = str(loras)
    api["args"]["outgoing"] = {"enabled": True, "allow_networks": ["127.0.0.0/8"]}
    deployment_of(config, "denoiser")["num_replicas"] = 2
    for application in config["applications"]:
        for deployment in application["deployments"]:
            deployment |= {"health_check_period_s": 2, "graceful_shutdown_wait_loop_s": 0.1}
    deployment_of(config, "dispatcher")["user_config"]["lease_seconds"] = 8
    deployment_of(config, "family")["autoscaling_config"] |= {"upscale_delay_s": 0, "metrics_interval_s": 0.5, "look_back_period_s": 1}
    return config


def write_overflowing_lora(folder: Path) -> Path:
    """The shipped LoRA of few steps with factors so large, though finite, that nothing it is used in comes to an end."""
    shipped = ROOT / "aiprod_components/miniature/weights/loras/distilled"
    factors = {name: tensor.float() * 1e18 for name, tensor in load_file(shipped.with_suffix(".safetensors")).items()}
    with safe_open(shipped.with_suffix(".safetensors"), "pt") as file:
        metadata = file.metadata()
    save_file(factors, folder / "overflow.safetensors", metadata=metadata)
    return folder


def _wait_until_ready(url: str, applications: set[str]) -> None:
    """Wait for all applications, but not for the stages of a family that is offered and not deployed."""
    deadline, last = time.monotonic() + TIMEOUT, "no answer"
    while time.monotonic() < deadline:
        try:
            answer = httpx2.get(f"{url}/readyz", **LOOPBACK, timeout=30)
            if answer.status_code in (200, 503) and {answer.json()["applications"].get(name) for name in applications} == {"RUNNING"}:
                return
            last = answer.text
        except (httpx2.HTTPError, ValueError, KeyError) as error:
            last = repr(error)
        time.sleep(0.5)
    raise TimeoutError(f"the graph was not ready after {TIMEOUT:.0f} s: {last}")
