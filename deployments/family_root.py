"""Define the root deployment of a model family's application.

Serve needs one root deployment for each application. The root is in a separate module with few imports, because its
process loads everything that this file imports.
"""

import asyncio
from collections.abc import Sequence

from ray.serve.handle import DeploymentHandle

from aiprod_components.plan import Plan, Step
from deployments.dispatcher.plan_runner import run_plan
from deployments.head.cluster import RAY, Cluster
from deployments.head.stoppable import UnhealthyAfterShutdown
from deployments.messages.envelope import Sealed
from deployments.messages.orders import Order


class FamilyRoot(UnhealthyAfterShutdown):
    """Runs a plan on the family's stages, for callers that have a Serve handle: `serve.get_app_handle("miniature").run.remote(plan)`.

    `stages` has the handles of the stages in this application. `shared` names the family's other stages. Each of
    those runs in a process that several stages share, which belongs to another application. `cluster` is the
    interface to Ray.
    """

    def __init__(
        self,
        family: str,
        shared: Sequence[str],
        cluster: Cluster = RAY,
        **stages: DeploymentHandle,
    ) -> None:
        self._family = family
        self._shared = shared
        self._cluster = cluster
        self._stages = {name: cluster.connect_handle(handle) for name, handle in stages.items()}

    async def run(self, plan: Plan) -> Sealed:
        """Run a plan, and return the result of its last step, together with the receipts of all steps."""
        shared = await asyncio.to_thread(self._find_shared) if self._shared else {}
        return await run_plan(plan, handles=self._stages | shared, order=self._order)

    def _order(self, step: Step) -> Order:
        """Return the message that asks a stage to run this step."""
        return Order(step.name, step.call, family=self._family)

    def _find_shared(self) -> dict[str, DeploymentHandle]:
        """Return handles to the shared stages. They are looked up for each run, since a new config may move them."""
        application_by_stage = self._cluster.survey().hosts_of(self._family, self._shared)
        return self._cluster.find_stages(self._family, stages=self._shared, hosts=application_by_stage)
