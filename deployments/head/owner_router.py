"""a stage's report -> the dispatcher that has claimed its job; any other call -> any dispatcher"""

import random
import time

from ray.serve.request_router import PendingRequest, RequestRouter, RunningReplica

OWNER_SECONDS = 2.0  # after which another dispatcher takes a report: one that hangs must not hold up the reports of other jobs


class OwnerRouter(RequestRouter):
    """Serve's router for the deployment `dispatcher`, in each of its callers."""

    async def choose_replicas(
        self, candidate_replicas: list[RunningReplica], pending_request: PendingRequest | None = None
    ) -> list[list[RunningReplica]]:
        if pending_request is not None:
            pending_request.routing_context.should_backoff = True  # else Serve asks a replica that does not answer without a pause
            if pending_request.metadata.call_method == "report" and time.time() - pending_request.created_at < OWNER_SECONDS:
                owner = pending_request.args[0].job.dispatcher
                if found := [replica for replica in candidate_replicas if replica.replica_id.unique_id == owner]:
                    return [found]
        return [random.sample(candidate_replicas, min(len(candidate_replicas), 2))]
