"""Route a stage's progress report to the job's owner, the dispatcher that has claimed it. Other calls go to any dispatcher."""

import random
import time

from ray.serve.request_router import PendingRequest, RequestRouter, RunningReplica

OWNER_ONLY_SECONDS = 2.0  # after this long any dispatcher may take a report, so that a hung owner does not block other jobs' reports


class OwnerRouter(RequestRouter):
    """Routes calls to the deployment `dispatcher`. Serve runs it in each caller."""

    async def choose_replicas(
        self, candidate_replicas: list[RunningReplica], pending_request: PendingRequest | None = None
    ) -> list[list[RunningReplica]]:
        """Return Serve's ranked groups of candidates: only the owner for a report, else two random dispatchers."""
        if pending_request is not None:
            pending_request.routing_context.should_backoff = True  # otherwise Serve retries a silent replica without a pause
            is_report = pending_request.metadata.call_method == "report"
            if is_report and time.time() - pending_request.created_at < OWNER_ONLY_SECONDS:
                owner = pending_request.args[0].job.dispatcher
                if found := [replica for replica in candidate_replicas if replica.replica_id.unique_id == owner]:
                    return [found]
        return [random.sample(candidate_replicas, min(len(candidate_replicas), 2))]
