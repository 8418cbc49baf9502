"""Run a load test: start a server unless one is named, send it a traffic with locust, and exit with 1 when an SLO is broken.

    python -m loadtests --traffic burst --slo p95=30s

By default, rate and limits follow from the speed of this machine (loadtests/baseline.py).
Unknown options are passed on to locust and to loadtests/locustfile.py.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from aiprod.capacity.traffic import Traffic
from aiprod.cli.serving.local_server import ServerError, free_port, running_server
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_client.client import Client
from aiprod_client.errors import AiprodClientError
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import AiprodError, InvalidRequestError
from loadtests.baseline import Baseline, derive_rate, derive_slos, measure_baseline
from loadtests.throttle import throttled
from loadtests.traffic import traffic_named

ROOT = Path(__file__).parents[1]
LOCUSTFILE = ROOT / "loadtests" / "locustfile.py"
# For the default traffic on a running server, whose speed cannot be told from this machine's.
HOST_SLOS = ("p95=15s,errors=1%", "drafts:p95=8s")
SHOWN_SLOS = " ".join(HOST_SLOS).replace("%", "%%")  # escaped for argparse
DEFAULT_OUT = ROOT / "build" / "loadtest"
DEFAULT_TRAFFIC = "miniature-two-minutes"
BAD_INPUT = 2
FIRST_NUMBER = 1000  # of the requests; warming up uses the seeds below it
SHOWN_LINES = 30  # of the server's log, after an error


@dataclass(frozen=True)
class Target:
    """The server to test, and the number of the first request."""

    url: str
    grpc: str | None
    first_number: int


@dataclass(frozen=True)
class Demands:
    """The factor on the traffic's rate, the SLOs, and the baseline if they follow from one."""

    rate: float
    slos: Sequence[str]
    baseline: Baseline | None = None


def main(arguments: Sequence[str]) -> int:
    options, more = _options(arguments)
    try:
        _set_defaults(options)
    except InvalidRequestError as error:
        _say(str(error))
        return BAD_INPUT
    with tempfile.TemporaryFile() as log:
        try:
            return _run(options, more, log=log)
        except (AiprodError, AiprodClientError, ServerError) as error:
            log.seek(0)
            sys.stderr.writelines(log.read().decode(errors="replace").splitlines(keepends=True)[-SHOWN_LINES:])
            _say(str(error))
            return BAD_INPUT if isinstance(error, InvalidRequestError) else 1


def _run(options: argparse.Namespace, more: Sequence[str], *, log: IO[bytes]) -> int:
    demands = _choose_demands(options, log=log)  # first, so that a server cannot slow its baseline
    with ExitStack() as stack:
        target = _existing_server(options) if options.host else stack.enter_context(_own_server(options, log=log))
        for stage, pace in options.throttle:
            stack.enter_context(throttled(stage, pace=pace))
        return subprocess.run([*_command(options, target, demands), *more], cwd=ROOT, check=False).returncode


def _choose_demands(options: argparse.Namespace, *, log: IO[bytes]) -> Demands:
    """Derive rate and SLOs from this machine, unless the user names limits, traffic or server."""
    rate = 1.0 if options.rate is None else options.rate
    traffic_named(options.traffic, rate=rate, seconds=options.seconds)  # refuses wrong input early
    if options.slo or options.traffic != DEFAULT_TRAFFIC:
        return Demands(rate, options.slo or ())
    if options.host:
        return Demands(rate, HOST_SLOS)
    _say("timing the videos in one process")
    written = traffic_named(options.traffic)
    baseline = measure_baseline(written, options.config, log=log)
    _say(", ".join(f"{name} {seconds:.3g} s" for name, seconds in baseline.items()))
    rate = options.rate or derive_rate(written, baseline)
    slos = derive_slos(traffic_named(options.traffic, rate=rate, seconds=options.seconds), baseline)
    _say(f"testing with --rate {rate:g} --slo {' --slo '.join(slos)}")
    return Demands(rate, slos, baseline)


def _options(arguments: Sequence[str]) -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(prog="python -m loadtests", description="Send a traffic to a server, and check an SLO.")
    add = parser.add_argument
    add("--host", default=None, metavar="URL", help="the server to test (default: start one, and stop it at the end)")
    add("--grpc", default=None, metavar="HOST:PORT", help="the gRPC address of that server (default: HTTP only)")
    add("--config", type=Path, default=DEFAULT_CONFIG, help="serve config of a server that is started here")
    add("--traffic", default=DEFAULT_TRAFFIC, help="a YAML file, or one of loadtests/traffic by name")
    add("--face", choices=("http", "grpc", "both"), default=None, help="how requests are sent (default: both, if both addresses are known)")
    add("--seconds", type=float, default=None, help="send only the first seconds of the traffic")
    add("--rate", type=float, default=None, help="factor on the traffic's rate (default: derived if the SLO is, else 1)")
    default_slos = f"derived from this machine's speed; with --host {SHOWN_SLOS}"
    add("--slo", action="append", default=None, help=f"the SLO; may be repeated (default for the default traffic: {default_slos})")
    add("--out", type=Path, default=DEFAULT_OUT, help="folder for report.html and result.json (default: build/loadtest)")
    add(
        "--throttle",
        action="append",
        type=_throttle,
        default=[],
        metavar="STAGE=PACE",
        help="slow down a stage on purpose, such as denoiser=0.1",
    )
    return parser.parse_known_args(arguments)


def _set_defaults(options: argparse.Namespace) -> None:
    """Set missing options, and make paths absolute, since locust runs in another folder. Raises InvalidRequestError."""
    has_grpc = options.grpc is not None or options.host is None
    options.face = options.face or ("both" if has_grpc else "http")
    if options.face != "http" and not has_grpc:
        raise InvalidRequestError(f"--face is {options.face}, but only the HTTP address is known; add --grpc HOST:PORT", field="grpc")
    options.out = options.out.absolute()
    if Path(options.traffic).exists():
        options.traffic = str(Path(options.traffic).absolute())


def _throttle(text: str) -> tuple[str, float]:
    stage, _, pace = text.partition("=")
    try:
        if not 0.02 <= float(pace) < 1:
            raise ValueError
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{text!r} must be a stage and its speed, from 0.02 to 1, such as denoiser=0.25") from error
    return stage, float(pace)


def _existing_server(options: argparse.Namespace) -> Target:
    """Number requests by the time, since the server may have cached the videos of an earlier run."""
    return Target(options.host, options.grpc, int(time.time()) * 1000)


@contextmanager
def _own_server(options: argparse.Namespace, *, log: IO[bytes]) -> Iterator[Target]:
    """Start a server on free ports with an empty data folder, and warm it up."""
    traffic = traffic_named(options.traffic)
    with (
        tempfile.TemporaryDirectory() as folder,
        running_server(options.config, port=free_port(), data=Path(folder), log=log) as server,
    ):
        _say(f"ready in {server.seconds_to_ready:.0f} s: {server.url}")
        _warm(server.url, traffic)
        yield Target(server.url, server.grpc, FIRST_NUMBER)


def _warm(url: str, traffic: Traffic) -> None:
    """Make one video of each class, since the first calls of a process are slower."""
    with Client(url) as client:
        for place, each in enumerate(traffic.classes):
            client.wait(client.create("a red ball", VideoSettings(more={**each.request, "seed": place})))


def _command(options: argparse.Namespace, target: Target, demands: Demands) -> list[Any]:
    return [
        *(sys.executable, "-m", "locust", "-f", LOCUSTFILE, "--headless", "--only-summary", "--host", target.url),
        *("--traffic", options.traffic, "--face", options.face, "--first-number", str(target.first_number)),
        *(() if target.grpc is None else ("--grpc", target.grpc)),
        *(() if options.seconds is None else ("--seconds", str(options.seconds))),
        *("--rate", str(demands.rate), "--baseline", json.dumps(demands.baseline)),
        *(part for slo in demands.slos for part in ("--slo", slo)),
        *("--html", options.out / "report.html", "--result", options.out / "result.json"),
    ]


def _say(text: str) -> None:
    sys.stderr.write(f"load test: {text}\n")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
