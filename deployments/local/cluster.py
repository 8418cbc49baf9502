"""Start a Ray cluster on this machine, and run the applications of a serve_config.yaml on it until interrupted.

`aiprod serve` runs this module as a child process (-P keeps the current folder off the import path):

    python -P -m deployments.local.cluster serve_config.yaml [--dashboard]
"""

import logging
import os
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml

from aiprod_components.errors import ConfigError
from deployments import ray_internals
from deployments.addresses import LOOPBACK
from deployments.config.resources import lacking_resources
from deployments.config.view import ServeConfig
from deployments.fast_imports import without_gc
from deployments.local.worker_errors import describe_failed_worker, wait_for_worker
from deployments.machine import is_apple_silicon

if TYPE_CHECKING:
    from ray.job_config import JobConfig
    from ray.serve.schema import ServeStatus

log = logging.getLogger(__name__)

# Two files in the config's folder. To ask why the start is stuck, `aiprod serve` creates REASON_REQUEST_FILE. This process
# then writes the answer into REASON_FILE.
REASON_REQUEST_FILE = "question"
REASON_FILE = "reason"
LOGS_LINK = "logs"  # also in the config's folder: a symlink to Ray's logs, once Ray runs
# Advice for when the config needs more resources than the machine has.
DOES_NOT_FIT_HINT = "name a config that fits this machine, or have one made with: aiprod serve --model NAME --weights FOLDER"
# Advice for when the start is stuck for no known cause.
BUSY_HINT = "if the machine is busy or short of memory, stop other programs and start again"
# Where Prometheus looks for the addresses of Ray's metrics. Ray's own file is in a private folder, so it is copied here.
PROMETHEUS_TARGETS_FILE = Path("/tmp/ray/prom_metrics_service_discovery.json")
TARGETS_COPY_SECONDS = 5.0  # the file is copied this often, which is as often as Ray rewrites it
# How many times to try to start Ray. On a busy machine, Ray's node process (the raylet) may give up, because its helper
# processes take more than 15 s to start.
START_ATTEMPTS = 3


def start_ray(folder: Path | None = None, *, dashboard: bool = False, **options: Any) -> Path:
    """Start a cluster, and return the folder of its logs. `dashboard` starts Ray's dashboard, which adds ten processes.

    Ray's temporary files go into `folder`, whose path must be short. With None, they go to Ray's default location.
    """
    environment = {} if folder is None else {"RAY_TMPDIR": str(folder)}
    if dashboard:
        # The dashboard probes the cloud providers' metadata addresses, even with usage statistics off. Point its HTTP proxy
        # at a closed local port, so that those requests never leave this machine.
        closed_port = _closed_socket().getsockname()[1]
        proxy = {"http_proxy": f"http://{LOOPBACK}:{closed_port}", "no_proxy": f"{LOOPBACK},localhost"}
        users_proxy = {name: os.environ.get(name, os.environ.get(name.upper(), "")) for name in proxy}
        options["runtime_env"] = {"env_vars": users_proxy}  # workers keep the user's proxy
        environment |= proxy
    options |= {"include_dashboard": True} if dashboard else without_dashboard()
    with _inherited(environment):
        context = _init_ray(options)
    if not dashboard:
        # Store an empty dashboard address in the head's key-value store, so that Ray Train does not wait for an address.
        kv_put = ray_internals.kv_put.load()
        kv_put(ray_internals.dashboard_key, "", namespace=ray_internals.dashboard_key)
    return Path(context.address_info["session_dir"]) / "logs"


def _init_ray(options: Mapping[str, Any], starts: int = START_ATTEMPTS) -> Any:
    import ray

    try:
        with _ending_children_on_error():
            return ray.init(address="local", namespace="serve", job_config=make_job_config(), **options)
    except Exception as error:
        if starts == 1:
            raise
        log.warning("Ray did not start; trying again: %s", error)
    return _init_ray(options, starts - 1)


def make_job_config() -> "JobConfig":
    """Return Ray's job config, with which workers import nothing from the current folder: a user's module there could shadow ours."""
    from ray.job_config import JobConfig

    options: dict[str, Any] = {ray_internals.without_current_folder: True}
    return JobConfig(**options)


def without_dashboard() -> dict[str, Any]:
    """Return the options with which Ray does not start the dashboard's server.

    With `include_dashboard=False` alone it runs all the same, and asks the clouds' metadata addresses. If its port is taken, Ray goes on
    without it.
    """
    port = _closed_socket().getsockname()[1]
    logging.getLogger(ray_internals.services_logger).addFilter(lambda record: f"{LOOPBACK}:{port} " not in record.getMessage())
    return {"include_dashboard": False, "dashboard_host": LOOPBACK, "dashboard_port": port}


@cache
def _closed_socket() -> socket.socket:
    """Hold a port for the life of this process, at which nobody can listen."""
    held = socket.socket()
    held.bind((LOOPBACK, 0))
    return held


@contextmanager
def _inherited(variables: Mapping[str, str]) -> Iterator[None]:
    """Give these variables to the processes that the block starts."""
    before = {name: os.environ[name] for name in variables if name in os.environ}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            del os.environ[name]
        os.environ.update(before)


@contextmanager
def _ending_children_on_error() -> Iterator[None]:
    """Kill what the block has started if it fails: Ray leaves a half-started cluster behind."""
    import psutil  # Ray brings it

    me = psutil.Process()
    before = set(me.children())
    try:
        yield
    except Exception:
        for child in set(me.children()) - before:
            with suppress(psutil.NoSuchProcess):
                for process in (*child.children(recursive=True), child):
                    process.kill()
        raise


def _end_with_parent(parent: int) -> None:
    """Stop when the process that started this one is gone: killed hard, it could not say so, and its graph would keep the port."""
    while os.getppid() == parent:
        time.sleep(1)
    os.kill(os.getpid(), signal.SIGINT)


def _share_targets(file: Path) -> None:
    """Keep a copy of Ray's addresses for Prometheus at its usual place: that runs as another user, who cannot enter Ray's folder."""
    with suppress(OSError):
        PROMETHEUS_TARGETS_FILE.parent.mkdir()
        PROMETHEUS_TARGETS_FILE.parent.chmod(0o777)  # as Ray makes it, for the clusters of all users
    shared = None
    while True:
        with suppress(OSError):  # Ray has not written it yet
            if (targets := file.read_bytes()) != shared:
                with tempfile.NamedTemporaryFile(dir=PROMETHEUS_TARGETS_FILE.parent, delete=False) as copy:
                    copy.write(targets)
                    os.fchmod(copy.fileno(), 0o644)
                Path(copy.name).replace(PROMETHEUS_TARGETS_FILE)
                shared = targets
        time.sleep(TARGETS_COPY_SECONDS)


def describe_unready(status: "ServeStatus") -> str:
    """Name the deployments that are not ready, each with the last line of what Serve says about it."""
    found: list[str] = []
    for name, application in status.applications.items():
        waiting = {f"{name}/{each}": state for each, state in application.deployments.items() if state.status != "HEALTHY"}
        if not waiting and application.status != "RUNNING":
            waiting = {name: application}
        found += [f"{place} ({state.status.lower().replace('_', ' ')}){_last_line(state.message)}" for place, state in waiting.items()]
    return "; ".join(found) or ("everything is ready by now" if status.applications else "Ray Serve has not started")


def _last_line(message: str) -> str:
    """Return the end of a message, which is where a traceback has its error."""
    lines = message.strip().splitlines()
    return f": {lines[-1].strip()}" if lines else ""


def _answer_question(folder: Path) -> None:
    """Write what is not ready once that is asked."""
    while not (folder / REASON_REQUEST_FILE).exists():
        time.sleep(0.5)
    import ray
    from ray import serve

    # Without a cluster, Serve would start one.
    unready = describe_unready(serve.status()) if ray.is_initialized() else "Ray has not started"
    _write_reason(folder, f"{unready}; {_find_cause(folder)}")


def _find_cause(folder: Path) -> str:
    return describe_failed_worker(folder / LOGS_LINK) or BUSY_HINT


def _write_reason(folder: Path, text: str) -> None:
    (part := folder / f"{REASON_FILE}.part").write_text(text, encoding="utf-8")
    part.replace(folder / REASON_FILE)  # whole or not at all


@contextmanager
def noting_errors(folder: Path) -> Iterator[None]:
    """Write the error that ends the block. `serve run` prints its errors and exits, which leaves them as the exit's context."""
    try:
        yield
    except ConfigError as error:
        _write_reason(folder, str(error))
        raise
    except (Exception, SystemExit) as ended:
        error = ended.__context__ if isinstance(ended, SystemExit) else ended
        if isinstance(error, Exception):
            said = " ".join(str(error).split()).rstrip(".") or type(error).__name__
            _write_reason(folder, f"Ray could not start the server: {said}; {_find_cause(folder)}")
        raise


def main() -> None:
    with without_gc():
        import ray

    config, *options = sys.argv[1:]
    beside = Path(config).parent
    threading.Thread(target=_end_with_parent, args=[os.getppid()], daemon=True).start()
    threading.Thread(target=_answer_question, args=[beside], daemon=True).start()
    with noting_errors(beside):
        settings = yaml.safe_load(Path(config).read_text(encoding="utf-8"))
        gpus = 1 if is_apple_silicon() else None  # Ray asks a system tool, and counts none when that takes more than 5 s
        logs = start_ray(dashboard="--dashboard" in options, num_gpus=gpus)
        (beside / LOGS_LINK).symlink_to(logs)
        if "--dashboard" in options:
            threading.Thread(target=_share_targets, args=[logs.parents[1] / PROMETHEUS_TARGETS_FILE.name], daemon=True).start()
        if errors := list(lacking_resources(ServeConfig(settings), ray.cluster_resources())):
            _write_reason(beside, f"{'; '.join(errors)}; {DOES_NOT_FIT_HINT}")
            sys.exit("; ".join(errors))
        wait_for_worker(logs)
        with without_gc():
            from ray.serve.scripts import cli

        # Ray runs already, so this starts no other. The default of --app-dir would put the current folder first on the import path.
        cli(["run", "--app-dir", str(beside), config])


if __name__ == "__main__":
    main()
