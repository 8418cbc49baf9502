"""Wrap everything that the ingress, dispatchers and replicas need from Ray Serve in one class.

They receive a `Cluster` as an argument, and use it to reach Serve.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path

import ray
from ray.serve.handle import DeploymentHandle

from deployments.autoscaling.live_work import LiveWork, write_live_work
from deployments.head.drain import is_draining, set_draining
from deployments.head.own_replica import replica_context
from deployments.head.peer import PeerDeployment, connect_handle
from deployments.head.stages import find_stages
from deployments.head.survey import Survey, take_survey
from deployments.messages.weights import StageWeights, fetch_weights, publish_weights


class Cluster:
    """Represents this process's Ray cluster.

    Every method except `peer` and `session_folder` blocks until Ray's head node answers. So call these methods at startup or in a thread.
    """

    def survey(self) -> Survey:
        """Return the status of all applications and deployments."""
        return take_survey()

    def is_draining(self) -> bool:
        """Return whether an operator has told the dispatchers to claim no more jobs."""
        return is_draining()

    def set_draining(self, is_draining: bool) -> None:
        set_draining(is_draining)

    def session_folder(self) -> Path | None:
        """Return the folder of this node's sockets and logs, or None outside of Ray."""
        if not ray.is_initialized():
            return None
        context = ray.get_runtime_context()
        return Path(context.get_temp_dir(), context.get_session_name())

    def count_machines(self) -> int:
        """Count machines by their address. One machine can run several Ray nodes, one for each pool of its GPUs."""
        return len({node["NodeManagerAddress"] for node in ray.nodes() if node["Alive"]})

    def find_stages(self, family: str, *, stages: Iterable[str], shared_apps: Mapping[str, str]) -> dict[str, DeploymentHandle]:
        """Return handles to a family's stages.

        Some stages share a process with others. `shared_apps` maps each such stage to the Serve application of that process.
        """
        return find_stages(family, stages=stages, shared_apps=shared_apps)

    def peer(self, name: str) -> PeerDeployment:
        """Start to look up a deployment of the API, such as the dispatcher, in the background."""
        return PeerDeployment(name)

    def connect_handle(self, handle: DeploymentHandle) -> DeploymentHandle:
        """Create the handle's router now, so that later calls through the handle do not need Ray's head. Return the handle."""
        return connect_handle(handle)

    def fetch_weights(self, family: str, stages: Iterable[str]) -> dict[str, StageWeights]:
        """Return the weight fingerprints that a family's stages have published."""
        return fetch_weights(family, stages)

    def publish_weights(self, family: str, stage: str, weights: StageWeights) -> None:
        """Publish the fingerprint of a stage's weights, for `fetch_weights`."""
        if replica_context() is not None:  # outside of Serve, a replica serves no job, so nobody needs its fingerprint
            publish_weights(family, stage, weights)

    def publish_work(self, application: str, work: LiveWork) -> None:
        """Publish the pending work of a Serve application for its autoscaling policy."""
        write_live_work(application, work)


RAY = Cluster()  # the real cluster; the default wherever a `Cluster` is an argument
