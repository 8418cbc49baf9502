"""Run a case on a Ray cluster of this machine, which counts each seat on a simulated GPU as one GPU."""

import copy
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import ray
import yaml
from ray import serve
from ray.serve.schema import ServeDeploySchema

from aiprod.cli.serving.local_server import LOOPBACK, free_port
from aiprod_components.architectures import EXTRA_ARCHITECTURE_VARIABLE
from benchmarks.layouts.cases import Case
from benchmarks.layouts.seats import GPUS, SEAT, Seat
from benchmarks.simulated_server import AT_ZERO, Options, api_application
from deployments import ray_internals
from deployments.config.autoscaling import PolicyArgs
from deployments.config.serve_config import check_config
from deployments.local.cluster import describe_unready, start_ray
from testbed.servers.forked_workers import forking

RECORD = "benchmarks.layouts.in_replica:ARCHITECTURE"
START_SECONDS = 600
PRELOADED = (
    *("fastapi", "grpc", "pandas", "pyarrow.json", "pydantic.v1", "opentelemetry.sdk.trace"),
    *("aiohttp", "requests", "uvicorn", "deployments.storage.stores"),
    *("benchmarks.scaling.simulated_gpus", "aiprod_components.warm_up"),
)
DRAIN_LOOP_SECONDS = 2.0  # Serve's default


@contextmanager
def running_cluster(case: Case) -> Iterator[str]:
    """Serve a case, and give its URL.

    This process starts Ray itself: `aiprod serve` has no custom resources to count seats with, and no forked workers.
    """
    seats = case.seats()
    address: dict[str, Any] = {"host": LOOPBACK, "port": free_port()}
    with ExitStack() as stack:
        scratch = TemporaryDirectory(prefix="r", dir="/tmp", ignore_cleanup_errors=True)
        folder = Path(stack.enter_context(scratch))
        os.environ[GPUS] = str(folder)
        applications = [_simulated(each, seats, case.workload.faster) for each in case.applications]
        file = folder / "config.yaml"
        file.write_text(yaml.safe_dump({"applications": [*applications, _api(case, folder)]}))
        config = ServeDeploySchema.model_validate(check_config(file))
        start_ray(
            folder,
            runtime_env=stack.enter_context(forking(folder, PRELOADED)),
            resources={seat.name: len(seat.cards) for seat in seats.values()},
            object_store_memory=500_000_000,
            log_to_driver=False,
        )
        stack.callback(ray.shutdown)
        serve.start(proxy_location="HeadOnly", http_options=address)
        ray_internals.serve_client.load()().deploy_apps(config)
        _wait_until_running()
        yield f"http://{LOOPBACK}:{address['port']}"


def _simulated(application: Options, seats: Mapping[str, Seat], faster: float) -> Options:
    """Return the application on simulated cards, with its times shortened."""
    application = copy.deepcopy(application)
    for deployment in application["deployments"]:
        _seat_deployment(deployment, seats.get(f"{application['name']}.{deployment['name']}"))
        deployment["graceful_shutdown_wait_loop_s"] = DRAIN_LOOP_SECONDS / faster
        scaling = deployment.get("autoscaling_config", {})
        scaling |= {key: value / faster for key, value in scaling.items() if key.endswith("_s")}
    if policy := application.get("autoscaling_policy"):
        arguments = policy["policy_kwargs"] = PolicyArgs(**policy["policy_kwargs"]).model_dump()
        arguments["horizon_seconds"] /= faster
        arguments["smoothing_seconds"] /= faster
        for gpus in arguments["cards"]:
            gpus["start_seconds"] = max(seats[name].start for name in gpus["deployments"])
    return application


def _seat_deployment(deployment: Options, seat: Seat | None) -> None:
    deployment.pop("max_replicas_per_node", None)
    deployment["ray_actor_options"] = {"num_cpus": 0}
    if seat is None or not seat.timings:
        deployment.pop("num_replicas", None)
        deployment["autoscaling_config"] = dict(AT_ZERO)
        return
    deployment["user_config"] |= {"threads": 1, "batch": 1}  # videos that fill a card gain nothing
    if seat.ranks > 1:
        deployment["placement_group_bundles"] = [{seat.name: 1} for _ in range(seat.ranks)]
        del deployment["placement_group_bundle_label_selector"]
    deployment["ray_actor_options"] |= {
        "resources": {seat.name: 1},
        "runtime_env": {"env_vars": {EXTRA_ARCHITECTURE_VARIABLE: RECORD, SEAT: seat.model_dump_json()}},
    }


def _api(case: Case, folder: Path) -> Options:
    families = [dict(each) for each in case.layout.family_args]
    ingresses = 2 if case.is_divided and case.workload.shifts else 1  # each lets a tenant watch 200 jobs
    args = {"families": families, "data": str(folder / "data"), "rate": "100000/minute"}
    return api_application(args, slots=case.layout.job_slots, ingresses=ingresses)


def _wait_until_running() -> None:
    deadline = time.monotonic() + START_SECONDS
    while (states := {each.status for each in serve.status().applications.values()}) != {"RUNNING"}:
        if "DEPLOY_FAILED" in states or time.monotonic() > deadline:
            raise RuntimeError(f"the server did not start: {describe_unready(serve.status())}")
        time.sleep(5)  # the status of dozens of replicas costs CPU time that they need
