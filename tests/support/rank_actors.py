"""Serve a stage with two ranks, and find the ranks that its replicas have started."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import ray
from ray import serve

from deployments.config.settings import FamilyArgs
from deployments.local.cluster import start_ray
from deployments.replica.replica import StageReplica
from testbed.servers.forked_workers import forking
from tests.support.graph import ENVIRONMENT, MODULES

SHARE = {"CPU": 0.1}


@contextmanager
def serving_with_ranks(args: dict[str, Any], stage: str) -> Iterator[Any]:
    """Yield the stage's handle. Call it in a process of its own: the tests' may hold a cluster already."""
    os.environ.update(ENVIRONMENT)
    family = FamilyArgs.model_validate(args)
    modules = [*MODULES, *family.make().architecture.preloads]
    with (
        tempfile.TemporaryDirectory(prefix="r", dir="/tmp", ignore_cleanup_errors=True) as folder,
        forking(Path(folder), modules) as forked,
    ):
        start_ray(Path(folder), runtime_env=forked, num_cpus=3, object_store_memory=200_000_000, log_to_driver=False)
        try:
            serve.start(proxy_location="Disabled")
            deployment = serve.deployment(
                StageReplica,
                name=stage,
                placement_group_bundles=[SHARE, SHARE],
                placement_group_strategy="STRICT_PACK",
                ray_actor_options={"num_cpus": SHARE["CPU"]},
                max_ongoing_requests=1,
                health_check_period_s=1,
                graceful_shutdown_timeout_s=5,
            )
            yield serve.run(deployment.bind(family, stage), name=args["name"], route_prefix=None)
        finally:
            ray.shutdown()


def followers() -> list[psutil.Process]:
    """The ranks that this cluster's replicas have started."""
    children = psutil.Process().children(recursive=True)
    running = psutil.process_iter(["cmdline"], ad_value=[])  # a process may end while it is read
    return [each for each in running if each in children and "RankActor" in " ".join(each.info["cmdline"])]
