"""Look up the Serve handles of a model family's stages."""

from collections.abc import Iterable, Mapping

from ray import serve
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import NotReadyError
from deployments.config.defaults import SHARED
from deployments.head.peer import connect_handle

NO_SHARED_APPS: Mapping[str, str] = {}


def find_stages(family: str, *, stages: Iterable[str], shared_apps: Mapping[str, str] = NO_SHARED_APPS) -> dict[str, DeploymentHandle]:
    """Ask Serve's controller for handles to these stages of a family. Raises NotReadyError if the family is not deployed.

    Several stages can share one process. `shared_apps` maps each such stage to the Serve application of its process, whose
    deployment is named SHARED. Any other stage is a deployment of its own, in the application that is named after the family.
    """
    # For each stage, the names of its deployment and its application.
    deployments = {stage: (SHARED, shared_apps[stage]) if stage in shared_apps else (stage, family) for stage in stages}
    try:
        # Make one handle per deployment, so that stages in the same process share a handle.
        handles = {(name, app): connect_handle(serve.get_deployment_handle(name, app_name=app)) for name, app in set(deployments.values())}
        return {stage: handles[deployment] for stage, deployment in deployments.items()}
    except (RayServeException, KeyError) as error:  # no Serve, or no such application
        raise not_running_error(family) from error


def not_running_error(family: str) -> NotReadyError:
    """Return the error for a family that is not deployed."""
    return NotReadyError(f"model {family} is not running yet; wait until /readyz answers 200")
