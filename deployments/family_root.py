"""The root deployment of a family's application.

Serve wants one root for each application. It stands in a module of its own because its process imports whatever this file imports.
"""

from ray.serve.handle import DeploymentHandle

from aiprod_components.plan import Plan
from deployments.dispatcher.plan_runner import run_plan
from deployments.head.peer import connected
from deployments.messages.envelope import Sealed


class FamilyRoot:
    """Runs a plan on the family's stages, for callers that have a Serve handle: `serve.get_app_handle("miniature").run.remote(plan)`."""

    def __init__(self, **stages: DeploymentHandle) -> None:
        self._stages = {name: connected(handle) for name, handle in stages.items()}

    async def run(self, plan: Plan) -> Sealed:
        """Return the plan's last result."""
        return await run_plan(plan, handles=self._stages)
