"""Send a traffic with locust, write its report and the result as JSON, and exit with 1 when an SLO is broken.

  python -m locust -f loadtests/locustfile.py --headless --host http://127.0.0.1:8000 --traffic steady --slo p95=10s,errors=1%

`python -m loadtests` also starts the server. One process of locust suffices, since videos take long and requests are few.
"""

import json
import os
import sys
from pathlib import Path
from typing import Any

import gevent
from grpc.experimental.gevent import init_gevent
from locust import LoadTestShape, User, events, task
from locust.argument_parser import LocustArgumentParser
from locust.env import Environment
from locust.exception import StopUser

from aiprod_client.connection import http_options
from aiprod_client.errors import AiprodClientError
from aiprod_components.errors import InvalidRequestError
from loadtests.faces import GrpcFace, HttpFace
from loadtests.gate import ClassSlo, find_faults, parse_slos
from loadtests.player import Connect, Player
from loadtests.result import result_of
from loadtests.traffic import FACES, schedule, traffic_named

BAD_INPUT = 2
START_DELAY = 1.0  # seconds until the first request is due, when all of locust's users have started
THREADS = 200  # each pending gRPC call occupies one

init_gevent()


@events.init_command_line_parser.add_listener
def add_options(parser: LocustArgumentParser) -> None:
    add = parser.add_argument_group("AIPROD").add_argument
    add("--traffic", default="miniature-two-minutes", help="a YAML file, or one of loadtests/traffic by name")
    add("--rate", type=float, default=1.0, help="send its requests so many times as often")
    add("--seconds", type=float, default=None, help="send only the first seconds of it")
    add("--face", choices=sorted(FACES), default="http", help="how requests are sent; both alternates between HTTP and gRPC")
    add("--grpc", default="127.0.0.1:9000", metavar="HOST:PORT", help="address of the gRPC API")
    add("--slo", action="append", default=None, help="the SLO: p95=10s,errors=1%%, or for one class drafts:p95=4s; may be repeated")
    add("--patience", type=float, default=300.0, help="seconds after which a video has failed")
    add("--first-number", type=int, default=0, help="number of the first request; other numbers give other videos")
    add("--baseline", default="null", metavar="JSON", help="times in one process, to note in the result")
    add("--result", type=Path, default=None, help="write the result into this file, as JSON")


class Run:
    """The state of this run, made from its options."""

    player: Player
    slos: list[ClassSlo]
    traffic: Any


@events.init.add_listener
def prepare(environment: Environment, **_: Any) -> None:
    options: Any = environment.parsed_options
    gevent.get_hub().threadpool.maxsize = THREADS
    try:
        Run.traffic = traffic_named(options.traffic, rate=options.rate, seconds=options.seconds)
        Run.slos = parse_slos(options.slo or [], classes=[each.name for each in Run.traffic.classes])
        requests = schedule(Run.traffic, faces=FACES[options.face], first_number=options.first_number)
        if not requests:
            raise InvalidRequestError(
                f"traffic: {Run.traffic.name} has no request in its first {Run.traffic.seconds:g} s; use more seconds", field="seconds"
            )
        headers = http_options(environment.host or "", api_key=None, timeout=options.patience)["headers"]
    except (InvalidRequestError, AiprodClientError) as error:
        sys.stderr.write(f"load test: {error}\n")
        sys.exit(BAD_INPUT)
    event, timeout = environment.events.request, options.patience
    faces: dict[str, Connect] = {
        "http": lambda: HttpFace(environment.host or "", event, timeout=timeout, headers=headers),
        "grpc": lambda: GrpcFace(options.grpc, event, timeout=timeout, key=os.environ.get("AIPROD_API_KEY")),
    }
    Run.player = Player(requests, faces, event, patience=timeout)


@events.test_start.add_listener
def begin(**_: Any) -> None:
    Run.player.begin(after=START_DELAY)


@events.quitting.add_listener
def check_slos(environment: Environment, **_: Any) -> None:
    """Write the result, and set the exit code: 1 when an SLO is broken."""
    options: Any = environment.parsed_options
    player = Run.player
    result = result_of(Run.traffic, player.rows)
    faults = find_faults(result, Run.slos, due=len(player.requests))
    slos = options.slo or []
    summary = {
        "face": options.face,
        "baseline": json.loads(options.baseline),
        "rate": options.rate,
        "slo": slos,
        "broken": faults,
        "most_late": max((row["late"] for row in player.rows), default=0.0),
    }
    if options.result is not None:
        options.result.parent.mkdir(parents=True, exist_ok=True)
        options.result.write_text(json.dumps({**summary, **result}, indent=1) + "\n")
    counts = ", ".join(f"{result[status]} {status}" for status in ("completed", "cancelled", "failed"))
    sys.stderr.write(f"load test: {result['arrivals']} requests: {counts}; {result['throughput_per_minute']:.1f} videos a minute\n")
    sys.stderr.writelines(f"load test: SLO broken: {fault}\n" for fault in faults)
    sys.stderr.write("" if faults else f"load test: {' '.join(slos) or 'no SLO was set; all requests ended'}{' holds' if slos else ''}\n")
    environment.process_exit_code = 1 if faults else 0


class Persona(User):
    """A locust user that sends the requests of one persona."""

    abstract = True
    fixed_count = 1
    persona: str

    @task
    def send(self) -> None:
        Run.player.send_all(self.persona)
        raise StopUser


class Steady(Persona):
    """Sends requests at random times."""

    persona = "steady"


class Burst(Persona):
    """Sends many requests at once."""

    persona = "burst"


class LongVideo(Persona):
    """Sends requests that occupy the stages for long."""

    persona = "long_video"


class CancelHappy(Persona):
    """Cancels most of its requests."""

    persona = "cancel_happy"


class UntilAllEnded(LoadTestShape):
    """One user of each persona until the last request has ended. The traffic alone sets the load."""

    def tick(self) -> tuple[int, float] | None:
        return None if Run.player.is_over else (4, 4.0)
