"""Start the Serve graph of a config on this machine, wait until it is ready, and always stop it afterwards.

The cluster runs in a child process, `deployments/local/cluster.py`.
"""

import errno
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from types import MappingProxyType
from typing import IO, TYPE_CHECKING, Any

import yaml

from aiprod.cli.interrupts import interruptible
from aiprod.cli.serving.server_setup import ServerError as ServerError
from aiprod.cli.serving.server_setup import child_environment
from aiprod_client.async_client import DEPLOY_FAILED, RUNNING
from aiprod_client.client import Client
from deployments.addresses import LOOPBACK as LOOPBACK
from deployments.addresses import is_loopback, is_wildcard, join_address
from deployments.head.listeners import LISTEN_HOST_VARIABLE
from deployments.server_events import EVENTS_PIPE

if TYPE_CHECKING:
    from aiprod_components.families.base import Family
    from deployments.config.settings import ApiArgs
    from deployments.config.view import ServeConfig

START_SECONDS = 600  # a start fails after this long without progress
# The time between two readiness polls. Each poll makes Serve describe all deployments, which takes CPU time from the start.
READY_POLL_SECONDS = 1.0
# A config may name the generated gRPC servicer. It is replaced by GRPC_FRONT, which wraps it with admission control.
GENERATED_SERVICER = "deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server"
GRPC_FRONT = "deployments.api.front.grpc.add_video_service"
# The names of two environment variables.
NICENESS_VARIABLE = "RAY_worker_niceness"
TOKEN_VARIABLE = "RAY_AUTH_TOKEN"
# The environment variables of the local Ray cluster.
ENVIRONMENT = {
    # Require a token: whoever can call Ray can run code, and other users of this machine can reach Ray's ports.
    "RAY_AUTH_MODE": "token",
    # Exempt the metrics endpoint: from Ray 2.61 on it would need the token, which Prometheus does not have.
    "RAY_AUTH_SKIP_METRICS": "1",
    # Despite its name, this applies on Linux too: with 0, the cluster uses only loopback addresses.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
    "RAY_USAGE_STATS_ENABLED": "0",
    # Ray would prestart workers that no deployment here can use.
    "RAY_prestart_worker_first_driver": "0",
    # Keep the normal priority. Ray's default is lower, so every other process would get the CPU before the stages.
    NICENESS_VARIABLE: "0",
    # Adds our middlewares to the HTTP proxy: admission control, and backpressure for downloads.
    "RAY_SERVE_HTTP_PROXY_CALLBACK_IMPORT_PATH": "deployments.api.front.http.middlewares",
    # By default Serve reads gRPC messages of up to 2 GB before our code can refuse them.
    "RAY_SERVE_GRPC_MAX_MESSAGE_SIZE": "40000000",
    # By default Serve waits three times 5 s for its HTTP proxy to start, and then gives up for good. A busy machine needs longer.
    "RAY_SERVE_PROXY_READY_CHECK_TIMEOUT_S": "60",
    "RAY_SERVE_PROXY_HEALTH_CHECK_TIMEOUT_S": "60",
    # Lengthen the intervals below, to save CPU time: by default every process wakes up ten times a second.
    # Serve's throughput options stay off. Running user code in the main thread makes no job cheaper. And a router that runs in
    # the caller's event loop cannot be created in a thread, which is needed to recover from a lost head node.
    "RAY_SERVE_CONTROL_LOOP_INTERVAL_S": "0.3",  # 1 s would save 2% of a core, but delay the start by 3 s
    "RAY_SERVE_METRICS_EXPORT_INTERVAL_MS": "10000",  # as often as Ray collects them
    "REPORTER_UPDATE_INTERVAL_MS": "15000",  # how often Ray's agent scans all processes of the machine
    # Above this many log files, Ray scans for new ones twice a second instead of ten times.
    "RAY_LOG_MONITOR_MANY_FILES_THRESHOLD": "0",
}
# Turns off the Serve features that need replicas to listen on all addresses. `deployments/head/listeners.py` closes those ports.
WITHOUT_PUBLIC_PORTS = {
    "RAY_SERVE_USE_GRPC_BY_DEFAULT": "0",
    "RAY_SERVE_PROXY_USE_GRPC": "0",
    "RAY_SERVE_ENABLE_DIRECT_INGRESS": "0",
    "RAY_SERVE_ENABLE_HA_PROXY": "0",
}
# Turns off metrics and task events. Every Ray process records and sends them, but only the dashboard gives access to them.
WITHOUT_DASHBOARD = {
    "RAY_enable_metrics_collection": "0",
    "RAY_task_events_report_interval_ms": "0",
}
SHORT_TEMP = "/tmp"  # holds a link to the temporary folder if that folder's path is too long
LONGEST_TEMP = 35  # characters; a longer path leaves too few for the names of Ray's sockets
HOSTS = "name an address of this machine, or 0.0.0.0 for all"  # the hint in errors about --host
ANSWER_SECONDS = 10.0  # time for the child process to report why the graph is not ready
# The signals that stop the graph, in order, each with the seconds to wait after it. The first lets Serve drain its replicas.
STOP_SIGNALS = ((signal.SIGINT, 60.0), (signal.SIGTERM, 15.0))


@dataclass(frozen=True)
class Server:
    """Describes a running server that is ready.

    `grpc` is the HOST:PORT of its gRPC API, None where the config has none. `families` has a line for each family with its title and
    licence, and another for each warning. `needs_keys` is true if the config demands API keys, or the database has some.
    """

    url: str
    grpc: str | None
    seconds_to_ready: float
    process: subprocess.Popen[bytes]
    families: tuple[str, ...]
    needs_keys: bool = False
    events: Path | None = None  # the pipe for `receiving_events`


@contextmanager
def running_server(
    config: Path,
    *,
    port: int | None,
    grpc_port: int | None = None,
    host: str = LOOPBACK,
    start_timeout: float = START_SECONDS,
    log: IO[bytes] | None = None,
    data: Path | None = None,
    dashboard: bool = False,
    api_args: Mapping[str, Any] = MappingProxyType({}),
    warn: Callable[[str], None] | None = None,
    starting: Callable[[Path], AbstractContextManager[None]] | None = None,
) -> Iterator[Server]:
    """Run the graph in a Ray cluster of its own; its output goes to `log` (None: to this process's stderr).

    It listens on `host`; one that other machines reach needs API keys. `port` replaces the config's; gRPC then listens on `grpc_port`
    or on a free port, since Serve would share a port with another graph. `data` is the folder of jobs and videos if the config names none
    (None: $AIPROD_DATA, or the user's own). `api_args` replace those of the config's API. `warn` is called from a thread, during the
    start or after it, where a family's default video does not fit on the GPUs. `starting` surrounds the start of the graph,
    which begins when all weights are here; it gets the pipe of the server's events.

    Raises ServerError when the graph does not get ready, ConfigError when the config is wrong or another server has its data.
    SIGTERM ends the block as Ctrl-C does.
    """
    from deployments.local.start_progress import PROGRESS_FILE_VARIABLE
    from deployments.storage.claims import claim_storage

    address = _resolve(host)
    with tempfile.TemporaryDirectory() as folder, interruptible(), ExitStack() as cleanup:
        settings, families = _config_for(config, host=address, port=port, grpc_port=grpc_port, api_args=api_args)
        chosen = settings.proxies.http_options.port
        grpc = settings.proxies.grpc_options.port if settings.content.get("grpc_options") else None
        loopback = "::1" if ":" in address else LOOPBACK
        reached = loopback if is_wildcard(address) else address
        url = f"http://{join_address(reached, chosen)}"
        _bypass_proxies(reached)
        args = settings.api.args
        if data is not None and args.data is None:
            args = args.model_copy(update={"data": str(data)})
        cleanup.enter_context(claim_storage(args, url=url))
        cleanup.enter_context(hold_port(chosen, host=address, option="--port"))
        if grpc is not None:
            cleanup.enter_context(hold_port(grpc, host=address, option="--grpc-port"))
        cleanup.enter_context(_checking_memory(settings, families, warn))
        temp = cleanup.enter_context(_private_temp())
        needs_keys = _has_keys(args) or args.keys
        for family in families:
            family.pull()  # after all that can refuse the start; here it shows its progress, and has no limit of time
        path = Path(folder) / "serve_config.yaml"
        path.write_text(yaml.safe_dump(settings.content))
        options = ["--dashboard"] if dashboard else []
        progress = Path(folder) / "progress"
        progress.touch()
        events = Path(folder) / "events"
        os.mkfifo(events)
        environment = (
            _spinning(settings) | _cache_reserve(settings) | temp | {PROGRESS_FILE_VARIABLE: str(progress), EVENTS_PIPE: str(events)}
        )
        environment |= WITHOUT_PUBLIC_PORTS | {LISTEN_HOST_VARIABLE: address}
        if not dashboard:
            environment |= {name: os.environ.get(name, value) for name, value in WITHOUT_DASHBOARD.items()}
        if data is not None:
            environment["AIPROD_DATA"] = str(data)
        with nullcontext() if starting is None else starting(events):
            process = _start(path, options, log=log, environment=environment)
            cleanup.callback(_stop, process)
            try:
                seconds = _wait_until_ready(url, process=process, start_timeout=start_timeout, progress=progress)
            except ServerError as error:
                raise ServerError(f"{error}: {_reason(path.parent, process)}{log_hint(log)}") from error
        lines = tuple(line for family in families for line in _describe(family))
        yield Server(url, None if grpc is None else join_address(reached, grpc), seconds, process, lines, needs_keys, events)


def _resolve(host: str) -> str:
    """Return the address that a host stands for; for a name, one of IPv4 if it has that. Raises ServerError."""
    try:
        found = socket.getaddrinfo(host.strip("[]"), None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        raise ServerError(f"--host {host!r} is neither an address nor a known name; {HOSTS}") from error
    return str(min(found, key=lambda each: each[0] != socket.AF_INET)[4][0])


def _bypass_proxies(address: str) -> None:
    """Let this process reach its server directly. Clients do that by themselves only for loopback."""
    if not is_loopback(address):
        listed = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
        if listed != "*":
            os.environ["no_proxy"] = ",".join(filter(None, (listed, address)))


def _has_keys(args: "ApiArgs") -> bool:
    """Open the stores as the server will, so that it is refused before any weights are fetched. Raises ConfigError."""
    from aiprod_components.errors import DatabaseAwayError, UnavailableError
    from deployments.storage.stores import open_storage

    with suppress(DatabaseAwayError, UnavailableError):  # the replicas wait for these
        storage = open_storage(args)
        with closing(storage.database):
            return storage.keys.has_any()
    return False


def _spinning(settings: "ServeConfig") -> dict[str, str]:
    """Return the environment that sets how long idle OpenMP threads spin, unless the user has set it."""
    from deployments.config.waiting_threads import spin_wait_environment

    return {} if "GOMP_SPINCOUNT" in os.environ else spin_wait_environment(settings)


def _cache_reserve(settings: "ServeConfig") -> dict[str, str]:
    """Return the variable that keeps the start cache out of the stores' reserve. Raises ConfigError for a wrong size."""
    from aiprod_components.start_cache import RESERVE_VARIABLE, start_cache

    of_stores = settings.api.args.reserve_bytes or 0
    return {RESERVE_VARIABLE: str(max(of_stores, start_cache().reserve) / 1e9)}


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind((LOOPBACK, 0))
        return probe.getsockname()[1]


def _config_for(
    config: Path, *, host: str, port: int | None, grpc_port: int | None, api_args: Mapping[str, Any]
) -> "tuple[ServeConfig, tuple[Family, ...]]":
    """Return the config with the chosen address and ports, and its families."""
    if find_spec("ray") is None:
        raise ServerError("ray is not installed; install it with: pip install 'ray[serve]'")
    # Ray takes seconds to import, and may not be there.
    from deployments.config.serve_config import check_exposure, read_config, with_api_args
    from deployments.config.view import ServeConfig

    written, families = read_config(config)
    content = with_api_args(written.content, api_args)
    content["http_options"] = {**(content.get("http_options") or {}), "host": host, "port": port or written.proxies.http_options.port}
    if grpc := content.get("grpc_options"):
        chosen = grpc_port or (written.proxies.grpc_options.port if port is None else free_port())
        functions = [GRPC_FRONT if name == GENERATED_SERVICER else name for name in grpc.get("grpc_servicer_functions", ())]
        content["grpc_options"] = {**grpc, "port": chosen, "grpc_servicer_functions": functions}
    settings = ServeConfig(content)
    check_exposure(settings, host=host)
    return settings, families


def _checking_memory(
    settings: "ServeConfig", families: "tuple[Family, ...]", warn: Callable[[str], None] | None
) -> AbstractContextManager[None]:
    """Raise ServerError where no video fits on the GPUs, and return a context that checks the default videos meanwhile."""
    from aiprod.capacity.memory.placed_stages import find_placed_stages

    if warn is not None:
        for line in unused_gpu_warnings(settings, families):
            warn(line)
    if not find_placed_stages(settings, families):
        return nullcontext()
    from aiprod.cli.serving.memory_check import check_memory, memory_warnings  # imports the planner, which takes seconds

    gpu = check_memory(settings, families)
    return nullcontext() if gpu is None or warn is None else memory_warnings(settings, families, gpu, warn)


def unused_gpu_warnings(config: "ServeConfig", families: "Sequence[Family]") -> Iterator[str]:
    """Yield a warning for each family that runs stages on the CPU, although this machine has a GPU.

    Light stages are meant to run without a GPU, and models on other servers need none.
    """
    from aiprod.capacity.memory.placed_stages import find_placed_stages
    from aiprod_components.stage_table import STAGES
    from aiprod_components.stages import stages_of
    from deployments.machine import has_gpu

    if not has_gpu():
        return
    placed = {(each.family, each.stage) for each in find_placed_stages(config, families)}
    for family in families:
        heavy = [stage for stage in stages_of(family) if not STAGES[stage].is_light and stage not in family.missing_weights]
        if family.architecture.outline is not None and (left := [stage for stage in heavy if (family.name, stage) not in placed]):
            which = "every stage" if left == heavy else ", ".join(left)
            command = f"aiprod serve --model {family.name}{'' if family.name == 'miniature' else ' --weights FOLDER'}"
            yield (
                f"warning: this machine has a GPU, but {family.name} computes {which} on the CPU; give stages num_gpus in their "
                f"ray_actor_options, or have a config made for this machine: {command}"
            )


def _describe(family: "Family") -> Iterator[str]:
    yield f"{family.name}: {family.title}; licence: {family.licence}"
    if family.warning is not None:
        yield f"warning: {family.warning}"


@contextmanager
def hold_port(port: int, *, host: str = LOOPBACK, option: str) -> Iterator[None]:
    """Reserve a port until the server listens on it, many seconds later. Otherwise Serve would share it with another server."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise ServerError(f"port {port} is taken; stop what listens there, or choose another with {option}") from error
        way_out = f"choose a higher port with {option}" if error.errno == errno.EACCES else f"with --host, {HOSTS}"
        raise ServerError(f"cannot listen on {join_address(host, port)} ({error.strerror}); {way_out}") from error
    with socket.socket(family) as held:
        if hasattr(socket, "SO_REUSEPORT"):  # not on Windows
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            held.bind((host, port))
        yield


@contextmanager
def _private_temp() -> Iterator[dict[str, str]]:
    """Yield an environment that puts Ray's logs, sockets and spilled objects in a private folder, since Ray's own are open to all.

    The folder is kept after a ServerError, for its logs.
    """
    parent = Path(os.environ.get("RAY_TMPDIR") or tempfile.gettempdir())
    try:
        parent.mkdir(parents=True, exist_ok=True)
        private = Path(tempfile.mkdtemp(prefix="aiprod-", dir=parent)).absolute()
    except OSError as error:
        raise ServerError(
            f"Ray cannot keep its files in {parent} ({error.strerror}); set RAY_TMPDIR to a folder that it can write"
        ) from error
    has_failed = False
    try:
        with _short_name(private) as name:
            yield {"RAY_TMPDIR": name} | ({} if name == str(private) else {"TMPDIR": name})
    except ServerError:
        has_failed = any(private.iterdir())
        raise
    finally:
        if not has_failed:
            shutil.rmtree(private, ignore_errors=True)


@contextmanager
def _short_name(temp: Path) -> Iterator[str]:
    """Yield a path to `temp` that is short enough for Ray's sockets, whose paths are limited to about 100 characters.

    A batch system's TMPDIR is often longer. Ray then reaches it by a short link, so that large files still go where it says.
    """
    if len(os.fsencode(temp)) <= LONGEST_TEMP:
        yield str(temp)
        return
    try:
        folder = tempfile.TemporaryDirectory(prefix="aiprod-", dir=SHORT_TEMP)
    except OSError as error:
        reason = f"{temp.parent} is too long for Ray's sockets, and {SHORT_TEMP} cannot be used instead ({error.strerror})"
        longest = LONGEST_TEMP - len(f"/{temp.name}")
        raise ServerError(f"{reason}; set RAY_TMPDIR to a folder with at most {longest} characters") from error
    with folder as name:
        link = Path(name) / "t"
        link.symlink_to(temp)
        yield str(link)


def private_cluster_environment() -> dict[str, str]:
    """Return the environment for a local Ray cluster that only its own processes can use.

    A token or a niceness of workers that the user has set stays.
    """
    chosen = {name: os.environ[name] for name in (NICENESS_VARIABLE, TOKEN_VARIABLE) if os.environ.get(name)}
    return ENVIRONMENT | {TOKEN_VARIABLE: secrets.token_hex(32)} | chosen


def _start(config: Path, options: list[str], *, log: IO[bytes] | None, environment: dict[str, str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "deployments.local.cluster", config, *options],
        env=child_environment() | private_cluster_environment() | environment,
        stdin=subprocess.DEVNULL,
        stdout=log or sys.stderr.fileno(),
        stderr=log or sys.stderr.fileno(),
        # A session of its own: Ctrl-C reaches this process alone, which then stops the child in order.
        start_new_session=True,
    )


def _wait_until_ready(url: str, *, process: subprocess.Popen[bytes], start_timeout: float, progress: Path) -> float:
    """Wait until all applications run, and return the seconds that took. The timeout restarts when a replica touches `progress`."""
    start = advanced = time.monotonic()
    touched = progress.stat().st_mtime_ns
    with Client(url) as client:
        while time.monotonic() - advanced < start_timeout:
            applications = client.applications(timeout=15)
            if set(applications.values()) == {RUNNING}:
                return time.monotonic() - start
            if failed := [name for name, state in applications.items() if state == DEPLOY_FAILED]:
                raise ServerError(f"application {', '.join(failed)} could not start")
            if process.poll() is not None:
                raise ServerError("the server ended before it was ready")
            time.sleep(READY_POLL_SECONDS)
            if (latest := progress.stat().st_mtime_ns) != touched:
                touched = latest
                advanced = time.monotonic()
    raise ServerError(f"the server was not ready after {start_timeout:.0f} s without progress (see `serve --start-timeout`)")


def _reason(folder: Path, process: subprocess.Popen[bytes]) -> str:
    """Return why the graph is not ready. The question and the child's reply are files beside its config."""
    from deployments.local.cluster import QUESTION_FILE, REASON_FILE

    (folder / QUESTION_FILE).touch()
    deadline = time.monotonic() + ANSWER_SECONDS
    while time.monotonic() < deadline:
        code = process.poll()
        if (answer := folder / REASON_FILE).is_file():
            return answer.read_text(encoding="utf-8")
        if code is not None:
            return f"its process ended with code {code}"
        time.sleep(0.1)
    return "it does not say why"


def log_hint(log: IO[bytes] | None) -> str:
    """Return the end of an error message that names the log."""
    return "" if log is None else f"; its log is {log.name}"


def _stop(process: subprocess.Popen[bytes]) -> None:
    for number, seconds in STOP_SIGNALS:
        if process.poll() is None:
            process.send_signal(number)
        with suppress(subprocess.TimeoutExpired, KeyboardInterrupt):
            process.wait(seconds)
            break
    # After an orderly end nobody is left; after a crash, Ray's own processes are, and its workers end with them.
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
