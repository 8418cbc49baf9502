"""Build serve configs for simulated GPUs, and run `aiprod serve` with them."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from aiprod.cli.serving.local_server import Server, free_port, running_server
from deployments.config.defaults import API, API_BUILDER, DISPATCHER, FAMILY, FAMILY_BUILDER, INGRESS, SHARED, SHARED_BUILDER

Options = dict[str, Any]

AT_ZERO = {"min_replicas": 0, "initial_replicas": 0, "max_replicas": 1}  # the autoscaling of a deployment that is never called


@contextmanager
def simulated_server(config: Mapping[str, Any], *, log: Path | None = None) -> Iterator[Server]:
    """Serve a config on a free port, with an empty data folder. Without a `log`, the server writes to stderr."""
    with TemporaryDirectory() as scratch, nullcontext() if log is None else log.open("w+b") as log_file:
        file = Path(scratch, "serve_config.yaml")
        file.write_text(yaml.safe_dump(dict(config)))
        with running_server(file, port=free_port(), data=Path(scratch, "data"), log=log_file) as server:
            yield server


def serve_config(*applications: Options) -> Options:
    return {"proxy_location": "HeadOnly", "applications": list(applications)}


def family_application(args: Options, stages: Mapping[str, Options]) -> Options:
    """Return the application of a family, with a deployment for each of these stages."""
    deployments = [_deployment(stage, **options) for stage, options in stages.items()]
    root = {"name": FAMILY, "autoscaling_config": dict(AT_ZERO)}
    return {"name": args["name"], "route_prefix": None, "import_path": FAMILY_BUILDER, "args": args, "deployments": [*deployments, root]}


def shared_application(name: str, args: Options, **options: Any) -> Options:
    """Return the application of a shared process, whose deployment has these options."""
    return {
        "name": name,
        "route_prefix": None,
        "import_path": SHARED_BUILDER,
        "args": args,
        "deployments": [_deployment(SHARED, **options)],
    }


def api_application(args: Options, *, slots: int, ingresses: int = 1, dispatchers: int = 1) -> Options:
    """Return the application of the API. Each dispatcher has `slots`."""
    deployments = [
        _deployment(INGRESS, num_replicas=ingresses),
        _deployment(DISPATCHER, num_replicas=dispatchers, user_config={"slots": slots}),
    ]
    return {"name": API, "route_prefix": "/", "import_path": API_BUILDER, "args": args, "deployments": deployments}


def _deployment(name: str, **options: Any) -> Options:
    """Return a deployment that reserves no CPU, so that any number of replicas fit on this machine."""
    return {"name": name, "ray_actor_options": {"num_cpus": 0}, **options}
