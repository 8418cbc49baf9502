"""Choose which dispatcher gets a call.

A stage sends "reports", which are messages about a step's start, progress and end. A report goes to the job's owner,
the dispatcher that has claimed the job. Other calls go to any dispatcher.
"""

import random
import time

from ray.serve.request_router import PendingRequest, RequestRouter, RunningReplica

# A report waits this long for the job's owner, and then goes to any dispatcher. Otherwise a hung owner would hold up the
# reports of other jobs.
OWNER_ONLY_SECONDS = 2.0


class OwnerRouter(RequestRouter):
    """Routes calls to the deployment `dispatcher`. Serve runs this router in each process that makes such calls."""

    async def choose_replicas(
        self, candidate_replicas: list[RunningReplica], pending_request: PendingRequest | None = None
    ) -> list[list[RunningReplica]]:
        """Return the dispatchers that may get the call: only the owner for a report, else two at random.

        Serve expects groups of replicas in order of preference. There is always a single group here.
        """
        if pending_request is not None:
            # Make Serve pause before it retries a replica that does not answer.
            pending_request.routing_context.should_backoff = True
            is_report = pending_request.metadata.call_method == "report"
            if is_report and time.time() - pending_request.created_at < OWNER_ONLY_SECONDS:
                first_report = pending_request.args[0]  # all reports of one call are about the same job
                owner = first_report.job.dispatcher
                if found := [replica for replica in candidate_replicas if replica.replica_id.unique_id == owner]:
                    return [found]
        return [random.sample(candidate_replicas, min(len(candidate_replicas), 2))]
