"""Run training or data preparation in this process, or with `--workers` on Ray."""

import os
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod.cli.serving.local_server import private_cluster_environment

if TYPE_CHECKING:
    from aiprod.training.data.shards import MapShards
    from aiprod.training.finetune.dataset import Watcher
    from aiprod.training.runs import PlannedTraining

Workers = Annotated[
    int | None,
    typer.Option(min=1, help="Number of Ray Data workers. They run on this machine, or on the cluster that RAY_ADDRESS names."),
]


def train_on(workers: int, training: "PlannedTraining", watcher: "Watcher") -> None:
    """Train those networks of a training run that are not finished yet: in this process if `workers` is 1, otherwise on Ray.

    The run's folder is locked meanwhile.
    """
    from aiprod.training.finetune.run import claim_run

    with claim_run(training.folder):
        if workers == 1:
            training.train_alone(watcher)
            return
        _prepare_ray()
        from aiprod.training.on_ray.train_workers import train_on_workers

        train_on_workers(training, workers=workers, watcher=watcher)


def data_workers(workers: int, *, runs_model: bool) -> "MapShards":
    """Return a function that splits the clips into shards, and processes the shards on `workers` Ray Data workers.

    Set `runs_model` if the processing runs a network. Each worker then gets larger shards, and a GPU if the cluster has any.
    """
    _prepare_ray()
    from aiprod.training.on_ray.data_workers import DataWorkers

    return DataWorkers(workers, runs_model=runs_model)


def _prepare_ray() -> None:
    """Set the environment for a private local Ray cluster, unless RAY_ADDRESS names one. Call it before Ray is imported."""
    if "RAY_ADDRESS" not in os.environ:
        os.environ.update(private_cluster_environment())
