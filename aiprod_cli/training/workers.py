"""Prepare the environment of `aiprod train --workers`."""

import os

from aiprod_cli.serving.local_server import own_cluster


def prepare_workers() -> None:
    """Set up a cluster of this machine alone, unless RAY_ADDRESS names one. Call it before Ray is imported."""
    if "RAY_ADDRESS" not in os.environ:
        os.environ.update(own_cluster())
