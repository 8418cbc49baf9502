"""Implement `aiprod drain`, which tells a cluster's dispatchers to finish their jobs and claim no new ones.

The drain request normally goes through the HTTP API. On a node of the Ray cluster it can go through Ray instead,
and then needs no API key.
"""

import logging
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import gettempdir
from typing import TYPE_CHECKING, Annotated
from urllib.parse import urlsplit

import typer

from aiprod.cli.exits import AsJson, ServerUrl, json_result
from aiprod_client import AiprodClientError, Client, Retries
from aiprod_components.errors import UnavailableError

if TYPE_CHECKING:
    from deployments.head.drain import DrainState

CONFIRM_SECONDS = 60.0  # max wait until all dispatchers confirm that they have seen the drain request
API_SECONDS = 15.0  # the timeout of one HTTP request
POLL_SECONDS = 1.0  # interval between two checks of the dispatchers' state
RAY_NODE_VARIABLES = ("RAY_ADDRESS", "RAY_AUTH_MODE", "RAY_AUTH_TOKEN")  # environment variables that indicate a node of a Ray cluster
THIS_MACHINE = ("auto", "localhost", "127.0.0.1", "::1")  # the hosts, in a URL or a Ray address, that mean this machine

# A function that returns how many jobs the dispatchers are still working on. It returns None until all dispatchers
# have confirmed the drain request.
CountJobs = Callable[[], int | None]


def drain(
    undo: Annotated[bool, typer.Option("--undo", help="End the drain, so that the server starts queued jobs again.")] = False,
    wait: Annotated[bool, typer.Option("--wait", help="Wait until the server has finished its running jobs.")] = False,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Let a server finish its running jobs, and start no new ones.

    The API keeps answering. New jobs wait for the server's next start, or for another cluster.

    If the API requires keys, this command needs a key with the scope `operator`.
    On a node of a Ray cluster, the cluster's RAY_AUTH_TOKEN is enough.
    """
    with json_result(as_json) as record, _set_draining(server, is_draining=not undo) as count_jobs:
        jobs = _wait_for_job_count(count_jobs)
        typer.echo("the cluster claims jobs" if undo else f"the cluster claims no more jobs, and holds {jobs}")
        if wait and not undo:
            while jobs:
                time.sleep(POLL_SECONDS)
                jobs = _wait_for_job_count(count_jobs)
            typer.echo("the cluster holds no job")
        record.update(draining=not undo, jobs=jobs)


@contextmanager
def _set_draining(server: str | None, *, is_draining: bool) -> Iterator[CountJobs]:
    """Turn draining on or off, and yield a function that counts the remaining jobs."""
    with Client(server, timeout=API_SECONDS, retries=Retries(most=1)) as client:  # at most one retry
        if server is None and _is_ray_node() and not _can_drain_this_node(client):
            yield from _drain_through_ray(is_draining)
        else:
            yield _drain_through_api(client, is_draining)


def _is_ray_node() -> bool:
    """Return whether the environment names a Ray cluster, or `ray start` has left its address."""
    address_file = Path(os.environ.get("RAY_TMPDIR") or gettempdir(), "ray", "ray_current_cluster")
    return any(map(os.environ.get, RAY_NODE_VARIABLES)) or os.access(address_file, os.R_OK)


def _can_drain_this_node(client: Client) -> bool:
    """Return whether the API belongs to this node and accepts operator calls. During an upgrade it may be another cluster's."""
    hosts = (urlsplit(url).hostname for url in (client.base_url, f"//{_ray_address()}"))
    if all(host in THIS_MACHINE for host in hosts):
        with suppress(AiprodClientError):
            client.operator_status()
            return True
    return False


def _ray_address() -> str:
    return os.environ.get("RAY_ADDRESS") or "auto"


def _drain_through_api(client: Client, is_draining: bool) -> CountJobs:
    def count_jobs() -> int | None:
        status = client.operator_status()
        return status["held_jobs"] if status["draining"] == is_draining else None

    client.set_draining(is_draining)
    return count_jobs


def _drain_through_ray(is_draining: bool) -> Iterator[CountJobs]:
    import ray

    from deployments.head.drain import set_draining

    def count_jobs() -> int | None:
        states = _ask_dispatchers()
        if states is None or any(state.is_draining != is_draining for state in states):
            return None
        return sum(state.jobs for state in states)

    address = _ray_address()
    try:
        ray.init(address=address, log_to_driver=False, logging_level=logging.ERROR)
    except ConnectionError as error:
        way_out = "run this on one of its nodes, set RAY_ADDRESS, or name its API with --server"
        raise UnavailableError(f"no Ray cluster answers at {address}; {way_out}") from error
    try:
        set_draining(is_draining)
        yield count_jobs
    finally:
        ray.shutdown()


def _wait_for_job_count(count_jobs: CountJobs) -> int:
    """Wait until all dispatchers have confirmed the request, and return how many jobs they hold."""
    deadline = time.monotonic() + CONFIRM_SECONDS
    while time.monotonic() < deadline:
        if (jobs := count_jobs()) is not None:
            return jobs
        time.sleep(POLL_SECONDS)
    raise UnavailableError(
        f"the order is stored, but not all dispatchers have confirmed it within {CONFIRM_SECONDS:g} s; "
        "`serve status` shows them, and `aiprod drain --undo` reverses a drain"
    )


def _ask_dispatchers() -> "list[DrainState] | None":
    """Return the state of each dispatcher, or None if one does not answer."""
    from ray import serve
    from ray.exceptions import RayError
    from ray.serve.exceptions import DeploymentUnavailableError, RayServeException

    from deployments.config.defaults import API, DISPATCHER

    try:
        return serve.get_deployment_handle(DISPATCHER, app_name=API).broadcast("drain_state").results(timeout_s=5)
    except KeyError, DeploymentUnavailableError:  # there is none; one that starts reads the order before it claims
        return []
    except RayError, RayServeException, TimeoutError:
        return None
