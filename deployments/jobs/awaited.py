"""Track the queued jobs that wait for other videos, and let them start once they have what they need.

Such a job has a row in `awaited_videos` for each thing that it lacks, and its `not_before` is NEVER. So it is never claimed, and
takes no slot and no replica. A job that is cancelled or fails keeps its rows, since an operator may retry it.
"""

from collections import defaultdict
from collections.abc import Collection
from typing import Any

from sqlalchemy import and_, delete, or_, select, true, tuple_

from deployments.jobs.db import notifications
from deployments.jobs.db.announcer import Announcer
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.inputs import add_inputs
from deployments.jobs.records import FINAL, AwaitedVideo, Job
from deployments.jobs.tables import awaited_videos, is_queued, jobs
from deployments.jobs.transitions import build_update, run_update

_rows = awaited_videos.c
_source = jobs.alias("source_job")
# Subqueries, so that the database begins with the few rows of `awaited_videos` and not with the queue.
_of_queued_job = select(jobs.c.id).where(jobs.c.id == _rows.job, is_queued).exists()
_source_status = select(_source.c.status).where(_source.c.id == _rows.source).scalar_subquery()
HAS_WAITING = select(select(_rows.job).where(_of_queued_job).exists())
DUE = select(_rows.job, _rows.source, _rows.kind).where(_of_queued_job, or_(_source_status.is_(None), _source_status.in_(FINAL)))


class AwaitedVideos:
    """Reads and removes the rows of waiting jobs. `admission.py` adds them."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._to_dispatchers = Announcer(database, notifications.QUEUED_CHANNEL)
        self._to_watchers = Announcer(database, notifications.CHANGED_CHANNEL)

    def has_waiting(self) -> bool:
        with self._database.read() as connection:
            return bool(connection.scalar(HAS_WAITING))

    def due(self, source: str | None = None) -> dict[str, list[AwaitedVideo]]:
        """Return, by the id of each waiting job, those of its videos that have ended or are gone. `source` selects one video."""
        found = defaultdict[str, list[AwaitedVideo]](list)
        with self._database.read() as connection:
            for job, *awaited in connection.execute(DUE.where(true() if source is None else _rows.source == source)):
                found[job].append(AwaitedVideo(*awaited))
        return found

    def resolve(self, job: Job, arrived: Collection[AwaitedVideo], *, record: dict[str, Any], shown: dict[str, Any], is_last: bool) -> bool:
        """Store a job's request with the videos that have arrived. Return False if the job has changed since it was read."""
        unchanged = and_(jobs.c.id == job.id, jobs.c.version == job.version, is_queued)
        values = {"record": record, "shown": shown, **({"not_before": Clock()} if is_last else {})}
        with self._database.write() as connection:
            if not (changed := run_update(connection, build_update(unchanged, values))):
                return False
            add_inputs(connection, changed)
            connection.execute(delete(awaited_videos).where(_rows.job == job.id, tuple_(_rows.source, _rows.kind).in_(arrived)))
        self._to_watchers.announce([job.id])
        self._to_dispatchers.announce([""])
        return True
