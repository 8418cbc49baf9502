"""Drain a Ray cluster on Kubernetes from the command line."""

import typer

from aiprod.cli.terminal import printable
from aiprod.kubernetes.cluster.api_server import ApiServer
from aiprod.kubernetes.cluster.pod_commands import DRAIN_SECONDS, run_in_head
from aiprod.kubernetes.cluster.service import Service


def drain_cluster(server: ApiServer, service: Service, cluster: str, *options: str, seconds: float = DRAIN_SECONDS) -> None:
    """Run `aiprod drain` in a cluster's head, and print what it says."""
    for output in run_in_head(server, service, cluster, ["aiprod", "drain", *options], seconds=seconds):
        typer.echo(printable(output), nl=False)
