"""Define the root deployment of a model family's application.

Serve needs one root deployment for each application. The root is in a separate module with few imports, because its
process loads everything that this file imports.
"""

from typing import NoReturn

from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import InvalidRequestError
from deployments.config.defaults import API
from deployments.head.stoppable import UnhealthyAfterShutdown


class FamilyRoot(UnhealthyAfterShutdown):
    """Takes the stages' handles, so that Serve deploys the stages. It refuses requests, which would bypass moderation and quotas."""

    def __init__(self, family: str, **stages: DeploymentHandle) -> None:
        self._family = family

    async def generate(self, *args: object, **options: object) -> NoReturn:
        """Raise an error that tells the caller to use the API's handle instead."""
        hint = f'call serve.get_app_handle("{API}"), with VideoSettings(model="{self._family}")'
        raise InvalidRequestError(f"the application {self._family} takes no requests", hint=hint)

    generate_frames = generate
