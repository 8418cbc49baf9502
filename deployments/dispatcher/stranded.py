"""Fail queued jobs that have waited too long for a model or stage that this cluster lacks.

Another cluster may share the queue and have the missing model or stage, as during an upgrade. A job that needs it and is
running, or has recently completed, is a sign of such a cluster. The waiting jobs are then not failed.

A model or stage counts as missing only from the moment when this dispatcher notices it. So a server that was stopped for
days fails no job at its start.
"""

import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from sqlalchemy import ColumnElement, Connection, and_, exists, or_, select

from aiprod_components.errors import NotReadyError, UnknownModelError
from deployments.config.settings import DispatcherConfig
from deployments.dispatcher.known_stages import StageAvailability
from deployments.jobs.claims import needs_stage
from deployments.jobs.db.clock import Clock
from deployments.jobs.records import COMPLETED, Job
from deployments.jobs.tables import is_claimed, is_interactive, is_paused, is_queued, jobs, queued_at
from deployments.storage.stores import Storage
from deployments.telemetry.logs import logger

log = logger(__name__)

JOBS_PER_CALL = 200  # max jobs that are failed in one database call


@dataclass(frozen=True)
class MissingModelOrStage:
    """Describes a model or stage that this cluster lacks."""

    code: str  # the error code that its jobs fail with
    reason: str  # for the error message, such as "model X does not start"
    needed_by: ColumnElement[bool]  # SQL condition that selects the jobs that need it
    hours: float  # how long these jobs may wait before they fail


class StrandedJobs:
    """Tracks since when each model or stage has been missing. `configured` names the families in this server's config."""

    def __init__(self, storage: Storage, *, configured: Collection[str]) -> None:
        self._storage = storage
        self._configured = configured
        self._missing_since: dict[str, float] = {}  # by `MissingModelOrStage.reason`: when it was first seen
        self.unserved: list[str] = []  # missing models that had queued jobs at the last check

    def fail_overdue(self, stages: StageAvailability, config: DispatcherConfig) -> list[Job]:
        """Fail the jobs that have waited too long, and return them. This blocks while it queries the database."""
        now = time.monotonic()
        with self._storage.database.read() as connection:
            if connection.scalar(select(is_paused)):  # the operator may be changing the models
                self._missing_since = {}
                return []
            families = connection.scalars(select(jobs.c.family).where(is_queued).distinct()).all()
            self.unserved = [family for family in families if family not in stages.families]
            all_missing = list(self._find_missing(families, stages, config))
            for missing in all_missing:
                # Warn once about each model that has queued jobs but is not in the config.
                if missing.code == UnknownModelError.code and missing.reason not in self._missing_since:
                    way_out = "`aiprod operator jobs --status queued` lists them"
                    log.warning("%s, so its jobs may fail in %g h; %s", missing.reason, missing.hours, way_out)
            self._missing_since = {missing.reason: self._missing_since.get(missing.reason, now) for missing in all_missing}
            long_missing = [missing for missing in all_missing if now - self._missing_since[missing.reason] >= missing.hours * 3600]
            overdue = [missing for missing in long_missing if not _is_served_elsewhere(connection, missing)]
        return [job for missing in overdue for job in self._fail(missing)]

    def _find_missing(
        self, families: Collection[str], stages: StageAvailability, config: DispatcherConfig
    ) -> Iterator[MissingModelOrStage]:
        for family in families:
            of_family = jobs.c.family == family
            if family not in self._configured:
                yield MissingModelOrStage(
                    UnknownModelError.code, f"model {family} is not served any more", of_family, config.unserved_hours
                )
            elif family not in stages.families:
                yield MissingModelOrStage(NotReadyError.code, f"model {family} does not start", of_family, config.max_wait_hours)
        for stage_id in stages.missing:
            yield MissingModelOrStage(NotReadyError.code, f"stage {stage_id} has no replica", needs_stage(stage_id), config.max_wait_hours)

    def _fail(self, missing: MissingModelOrStage) -> Iterator[Job]:
        error = {
            "code": missing.code,
            "message": f"{missing.reason}, and this job has waited {missing.hours:g} h for it; ask the server's operator",
        }
        overdue = and_(missing.needed_by, queued_at <= Clock() - missing.hours * 3600)
        if missing.code == NotReadyError.code:  # that may pass within a batch's window
            overdue &= is_interactive
        while failed := self._storage.jobs.fail_queued(overdue, error, JOBS_PER_CALL):
            log.warning("%d queued jobs failed: %s", len(failed), missing.reason)
            yield from failed


def _is_served_elsewhere(connection: Connection, missing: MissingModelOrStage) -> bool:
    is_recent = and_(jobs.c.completed_at > Clock() - missing.hours * 3600, jobs.c.status == COMPLETED)
    return bool(connection.scalar(select(or_(exists().where(missing.needed_by, is_claimed), exists().where(missing.needed_by, is_recent)))))
