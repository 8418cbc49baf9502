"""a planned request -> the job that is stored for it"""

import secrets

from aiprod_components.pipelines.storage import dump_request
from aiprod_components.plan import cost_of
from deployments.api.answers import describe_request
from deployments.api.request_reader import PlannedRequest
from deployments.jobs.records import NewJob
from deployments.jobs.work import graph_of, to_text


def new_job(planned: PlannedRequest, *, tenant: str) -> tuple[NewJob, dict[str, bytes]]:
    """Return the job, and its uploads by their digests."""
    record, media = dump_request(planned.request)
    job = NewJob(
        id=f"video_{secrets.token_hex(16)}",
        tenant=tenant,
        family=planned.family.name,
        pipeline=planned.request.pipeline,
        record=record,
        shown=describe_request(planned.request, warnings=planned.warnings),
        cost=cost_of(planned.plan),
        priority=planned.priority,
        webhook_url=planned.webhook_url,
        work=to_text(graph_of(planned.plan)),
    )
    return job, media
