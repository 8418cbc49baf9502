"""Index what each job was made from, so that an erasure finds derived jobs and shared uploads without reading all jobs.

An input is the id of a video that the job remixes, finishes, extends or takes as a file, or the SHA-256 of an upload.
Earlier releases write no rows into `job_inputs`. Dispatchers add those later, and until then an erasure reads the jobs themselves.
"""

import json
import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from sqlalchemy import Connection, select, update

from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.records import EXTENDED_FROM, FINISHED_FROM, INPUT_VIDEOS, Job
from deployments.jobs.tables import has_unindexed_inputs, job_inputs, jobs

DIGEST = re.compile(r'"([0-9a-f]{64})"')  # an upload's SHA-256, at any depth of a stored request
JOBS_PER_TRANSACTION = 200
TRANSACTIONS_PER_SWEEP = 25
ADD_INPUTS = Upsert(job_inputs, lambda new: {"tenant": new.tenant})


class StoredRequest(NamedTuple):
    """The columns of a job that name its inputs."""

    id: str
    tenant: str
    remixed_from: str | None
    shown: dict[str, Any]
    record: dict[str, Any]


REQUESTS = select(*(jobs.c[name] for name in StoredRequest._fields))


def find_uploads(job: Job | StoredRequest) -> set[str]:
    """Return the SHA-256 of each of a job's uploads."""
    return set(DIGEST.findall(json.dumps(job.record)))


def find_inputs(job: Job | StoredRequest) -> set[str]:
    shown = job.shown
    videos = (job.remixed_from, shown.get(FINISHED_FROM), shown.get(EXTENDED_FROM), *shown.get(INPUT_VIDEOS, ()))
    return {*filter(None, videos), *find_uploads(job)}


def add_inputs(connection: Connection, written: Iterable[Job | StoredRequest]) -> None:
    """Index the inputs of jobs, in the transaction that writes their requests."""
    if rows := [{"job": job.id, "input": each, "tenant": job.tenant} for job in written for each in find_inputs(job)]:
        ADD_INPUTS(connection, rows)


def index_earlier_jobs(database: Database) -> None:
    """Index the inputs of some jobs that an earlier release has created."""
    some = REQUESTS.where(has_unindexed_inputs).limit(JOBS_PER_TRANSACTION).with_for_update(skip_locked=True)
    for _ in range(TRANSACTIONS_PER_SWEEP):
        with database.write(durable=False) as connection:
            if not (found := [StoredRequest(*row) for row in connection.execute(some)]):
                return
            add_inputs(connection, found)
            connection.execute(update(jobs).where(jobs.c.id.in_([job.id for job in found])).values(inputs_indexed=True))
