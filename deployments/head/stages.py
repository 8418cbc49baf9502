"""Look up the Serve handles of a model family's stages."""

from collections.abc import Iterable, Mapping

from ray import serve
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import NotReadyError
from deployments.config.defaults import SHARED
from deployments.head.peer import connect_handle

NO_HOSTS: Mapping[str, str] = {}


def find_stages(family: str, *, stages: Iterable[str], hosts: Mapping[str, str] = NO_HOSTS) -> dict[str, DeploymentHandle]:
    """Return handles to these stages of a family. Asks Serve's controller. Raises NotReadyError when the family is not deployed.

    `hosts` maps each stage that runs in a shared process to that process's Serve application. Any other stage is a
    deployment of its own, in the application that is named after the family.
    """
    # For each stage, the names of its deployment and its application.
    deployments = {stage: (SHARED, hosts[stage]) if stage in hosts else (stage, family) for stage in stages}
    try:
        handles = {(name, app): connect_handle(serve.get_deployment_handle(name, app_name=app)) for name, app in set(deployments.values())}
        return {stage: handles[deployment] for stage, deployment in deployments.items()}
    except (RayServeException, KeyError) as error:  # no Serve, or no such application
        raise not_running_error(family) from error


def not_running_error(family: str) -> NotReadyError:
    """Return the error for a family that is not deployed."""
    return NotReadyError(f"model {family} is not running yet; wait until /readyz answers 200")
