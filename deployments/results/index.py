"""Index the stored results of steps in the database: where each one is, and which jobs own it.

A job "owns" the results that its plan needs. A result can have several owners, and is deleted with the last of them.
A job registers as owner before any result is computed, so no file is written without an owner. The row of a result is
written after its file, and deleted before its file.

A job may look up a result just while that result is being deleted. Both operations lock the result's row. So either the
deletion sees the new owner and spares the result, or the lookup finds no result.
"""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NamedTuple

from sqlalchemy import ColumnElement, Connection, and_, bindparam, delete, exists, insert, literal, or_, select, update

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.db.index_hints import LAST_CHARACTER
from deployments.jobs.leftovers import Leftovers
from deployments.jobs.records import Claim
from deployments.jobs.tables import cached_bytes, jobs, kept_steps, owns_result
from deployments.jobs.tables import result_owners as owners
from deployments.storage.artifacts import job_folder, state_key, step_key

# Results under this prefix of the artifact store may have several owners. Any other result is in the folder of its one job.
STEPS_PREFIX = "steps/"
# A result without an owner is kept for this long after its last use.
# During an upgrade, an older release of AIPROD may be reading the result, and such a release records no owners.
IN_USE_SECONDS = 600.0


class Role(StrEnum):
    """Says why a job owns a result. No result is evicted while one of its owners is queued or running."""

    USED = "used"  # it is the result of a step in the job's plan
    INHERITED = "inherited"  # the job continues an earlier job's draft or video, which was made from this result
    LASTING = "lasting"  # the job has `draft: true`, and finishing it needs the result; not evicted while the job exists
    RELEASED = "released"  # the job is being deleted


class Key(NamedTuple):
    """Names a result. `scope` says who may reuse it: one tenant, all tenants, or one job. `identity` is the result's hash."""

    scope: str
    identity: str

    @classmethod
    def of_file(cls, location: str) -> "Key":
        """Return the key for the location of a result, or of its sampler checkpoint, which ends with `.state`."""
        scope, _, name = location.removeprefix(STEPS_PREFIX).partition("/")
        return cls(scope, name.removesuffix(".state"))

    @property
    def files(self) -> tuple[str, str]:
        """Return the locations of the result and of its sampler checkpoint."""
        return step_key(*self), state_key(*self)


@dataclass(frozen=True)
class CachedResult:
    """Describes a stored result."""

    location: str  # its key in the artifact store
    bytes: int  # what it counts towards the result cache's size; 0 if it is in a job's folder
    meta: dict[str, Any]  # details that are needed without reading the file, such as an enhanced prompt


def tenant_scope(tenant: str) -> str:
    """Return the scope of the results that only this tenant may reuse."""
    return f"tenant-{hashlib.sha256(tenant.encode()).hexdigest()[:32]}"


def _has_prefix(prefix: Any) -> ColumnElement[bool]:
    """Return the SQL condition that a result's location starts with `prefix`, as a range that can use the index."""
    return and_(kept_steps.c.location >= prefix, kept_steps.c.location < prefix + LAST_CHARACTER)


# Building blocks of the statements below. The table `kept_steps` has a row for each stored result.
_key = (kept_steps.c.scope, kept_steps.c.identity)
_owned_key = (owners.c.scope, owners.c.identity)
_of_job = owners.c.job == bindparam("owner")
_of_jobs = owners.c.job.in_(bindparam("jobs", expanding=True))
_at = kept_steps.c.location.in_(bindparam("locations", expanding=True))
# An owner "holds" a result, and so prevents its eviction, if the owner is queued or running, or is a draft that needs it.
_is_live = exists().where(jobs.c.id == owners.c.job, jobs.c.completed_at.is_(None))
_holds = or_(owners.c.role == Role.LASTING, _is_live)
_has_owner = exists().where(owns_result)
_is_idle = kept_steps.c.used_at <= Clock() - bindparam("idle_seconds")
# A result can be evicted if it counts towards the cache and no owner holds it. Without any owner, it must be idle too.
_is_evictable = and_(kept_steps.c.bytes > 0, ~exists().where(owns_result, _holds), or_(_is_idle, _has_owner))
_is_ownerless = and_(_has_prefix(STEPS_PREFIX), _is_idle, ~_has_owner)
_other = owners.alias("other")
_is_shared = exists().where(_other.c.scope == owners.c.scope, _other.c.identity == owners.c.identity, _other.c.role != Role.RELEASED)
_owned = select(*_key, kept_steps.c.location, kept_steps.c.bytes, kept_steps.c.meta).join_from(owners, kept_steps, owns_result)
# One order of locks, so that two jobs with the same steps do not deadlock. By the two columns, PostgreSQL would walk their whole index.
_in_order = _owned.order_by(owners.c.scope + owners.c.identity)
_unlocked = select(kept_steps.c.location).where(_at).with_for_update(skip_locked=True, key_share=True)

RECORD = Upsert(kept_steps, lambda new: {name: new[name] for name in ("location", "bytes", "meta", "used_at")}, used_at=Clock())
OWN = Upsert(owners, lambda new: {"attempt": new.attempt})
FIND = _in_order.where(_of_job).with_for_update(read=True, key_share=True, of=kept_steps)
USE = update(kept_steps).where(kept_steps.c.location.in_(_unlocked.correlate(None))).values(used_at=Clock())
INHERITED = select(*_owned_key).where(_of_job, owners.c.role == Role.INHERITED)
RELEASE = update(owners).where(_of_jobs).values(role=Role.RELEASED)
LOCK = _in_order.where(_of_jobs).with_for_update(of=kept_steps)
ONLY_THEIRS = select(*_owned_key).where(_of_jobs, ~_is_shared)
DROP = delete(kept_steps).where(_at)
DROP_BELOW = delete(kept_steps).where(_has_prefix(bindparam("folder", type_=kept_steps.c.location.type)))
_of_key = and_(owners.c.scope == bindparam("of_scope"), owners.c.identity == bindparam("of_identity"))
IS_OWNED = select(exists().where(_of_key, owners.c.role != Role.RELEASED))
IS_HELD = select(exists().where(_of_key, _holds))
DISOWN_ENDED = delete(owners).where(_of_key, ~_holds)
STOP_BEQUEATHING = update(owners).where(_of_key, ~_is_live).values(attempt=0)
DISINHERIT = update(owners).where(_of_key, owners.c.role == Role.INHERITED).values(role=Role.USED)
DISOWN = delete(owners).where(_of_jobs).returning(*_owned_key)
HAS_OWNER = select(exists().where(_of_key))


class ResultIndex:
    """Results by their keys, and their owners. Methods that drop results return the files that the caller must delete."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._leftovers = Leftovers(database)

    def own(self, claim: Claim, roles: Mapping[Key, Role]) -> dict[Key, CachedResult]:
        """Make a job an owner of results. Return all of its results that exist, those of earlier attempts too."""
        rows = [{"job": claim.id, "attempt": claim.attempt, "role": role.value, **key._asdict()} for key, role in roles.items()]
        with self._database.write(durable=False) as connection:
            OWN(connection, rows)
            found = {Key(*row[:2]): CachedResult(*row[2:]) for row in connection.execute(FIND, {"owner": claim.id})}
            if found:
                connection.execute(USE, {"locations": [cached.location for cached in found.values()]})
        return found

    def inherit(self, job: str, *, source: str) -> None:
        """Make a new job an owner of the results from which another job's video was made."""
        last_attempt = select(jobs.c.attempt).where(jobs.c.id == source).scalar_subquery()
        theirs = select(literal(job), *_owned_key, literal(Role.INHERITED.value), literal(0))
        theirs = theirs.where(owners.c.job == source, owners.c.attempt == last_attempt, owners.c.scope != source)
        with self._database.write(durable=False) as connection:
            connection.execute(insert(owners).from_select(list(owners.c), theirs))

    def inherited(self, job: str) -> set[Key]:
        with self._database.read() as connection:
            return {Key(*row) for row in connection.execute(INHERITED, {"owner": job})}

    def note_lost(self, keys: Collection[Key]) -> None:
        """End the inheritance of results that are gone: what is made under their keys now is not what earlier videos were made from."""
        if keys:
            with self._database.write() as connection:
                connection.execute(STOP_BEQUEATHING, _named(keys))
                connection.execute(DISINHERIT, _named(keys))

    def record(self, results: Mapping[Key, CachedResult]) -> None:
        """Add results whose files are in the store. Each replaces an earlier result of the same step."""
        if rows := [{**key._asdict(), **vars(results[key])} for key in sorted(results)]:
            with self._database.write(durable=False) as connection:
                RECORD(connection, rows)

    def forget(self, locations: Collection[str]) -> None:
        """Drop the rows of results whose files are gone or damaged."""
        with self._database.write(durable=False) as connection:
            connection.execute(DROP, {"locations": list(locations)})
            self._disown_ended(connection, locations)

    def release(self, ids: Collection[str]) -> None:
        """Note that jobs are being deleted.

        Commit this before `drop_released`: else two last owners could each leave a result to the other.
        """
        with self._database.write(durable=False) as connection:
            connection.execute(RELEASE, {"jobs": list(ids)})

    def drop_released(self, ids: Collection[str]) -> list[str]:
        """Drop the results that no other jobs own than these, which were released."""
        with self._database.write(durable=False) as connection:
            connection.execute(LOCK, {"jobs": list(ids)}).all()
            keys = {Key(*row) for row in connection.execute(ONLY_THEIRS, {"jobs": list(ids)})}
            connection.execute(DROP, {"locations": [step_key(*key) for key in keys]})
            connection.execute(DROP_BELOW, [{"folder": f"{job_folder(job)}/"} for job in ids])
        return [file for key in keys if key.scope not in ids for file in key.files]

    def disown(self, ids: Collection[str]) -> None:
        """Forget what jobs have owned, once their files are deleted. Their stages may still write some."""
        with self._database.write(durable=False) as connection:
            keys = [Key(*row) for row in connection.execute(DISOWN, {"jobs": list(ids)})]
            self._leftovers.note([*map(job_folder, ids), *(step_key(*key) for key in keys if key.scope not in ids)])

    def gone_owners(self, limit: int) -> list[str]:
        """Return owners whose jobs are gone: a job can be deleted just before its dispatcher calls `own`."""
        gone = select(owners.c.job).where(~exists().where(jobs.c.id == owners.c.job)).distinct().limit(limit)
        with self._database.read() as connection:
            return list(connection.scalars(gone))

    def drop_surplus(self, max_bytes: int, limit: int) -> list[str]:
        """Drop the longest unused results, at most `limit`, until the result cache takes at most `max_bytes`."""
        with self._database.read() as connection:
            excess = int(connection.scalar(cached_bytes) or 0) - max_bytes
        return self._drop_oldest(_is_evictable, limit, enough_bytes=excess) if excess > 0 else []

    def drop_ownerless(self, limit: int) -> list[str]:
        """Drop at most `limit` unused results that no job owns."""
        return self._drop_rare(_is_ownerless, limit)

    def drop_ownerless_in(self, scope: str, limit: int) -> list[str]:
        """Drop at most `limit` of a scope's results that no job owns, even if an older release has just used them."""
        which = and_(_has_prefix(f"{STEPS_PREFIX}{scope}/"), ~_has_owner)
        return self._drop_rare(which, limit)

    def _drop_rare(self, which: ColumnElement[bool], limit: int) -> list[str]:
        """Drop results that only a search of the whole index finds. Writers do not wait for that search."""
        with self._database.read() as connection:
            found = connection.scalars(select(kept_steps.c.location).where(which).limit(limit), {"idle_seconds": IN_USE_SECONDS}).all()
        return self._drop_oldest(and_(kept_steps.c.location.in_(found), which), limit, enough_bytes=float("inf")) if found else []

    def _drop_oldest(self, which: ColumnElement[bool], limit: int, *, enough_bytes: float) -> list[str]:
        oldest = select(kept_steps.c.location, kept_steps.c.bytes).where(which).order_by(kept_steps.c.used_at).limit(limit)
        idle = {"idle_seconds": IN_USE_SECONDS}
        locations: list[str] = []
        with self._database.write(durable=False) as connection:
            for location, size in connection.execute(oldest.with_for_update(skip_locked=True, of=kept_steps), idle).all():
                if enough_bytes > 0:
                    locations.append(location)
                    enough_bytes -= size
            # The condition again: a job may have found a result just before it was locked.
            dropped = list(connection.scalars(DROP.where(which).returning(kept_steps.c.location), {"locations": locations, **idle}))
            self._disown_ended(connection, dropped)
        return dropped

    def owned(self, keys: Collection[Key]) -> set[Key]:
        """Return those results that have an owner which is not being deleted."""
        with self._database.read() as connection:
            return {key for key in keys if connection.scalar(IS_OWNED, _name(key))}

    def find_orphans(self, locations: Collection[str]) -> set[str]:
        """Return those files below STEPS_PREFIX that are not indexed, and that neither a live job nor a draft owns."""
        with self._database.read() as connection:
            indexed = set(connection.scalars(select(kept_steps.c.location).where(_at), {"locations": list(locations)}))
            return {file for file in set(locations) - indexed if not connection.scalar(IS_HELD, _name(Key.of_file(file)))}

    def find_orphans_of_ended_jobs(self, locations: Collection[str]) -> set[str]:
        """Return those orphaned files that an ended job owns: their reports were lost, or they are states of its samplers."""
        orphans = self.find_orphans(locations)
        with self._database.read() as connection:
            return {file for file in orphans if connection.scalar(HAS_OWNER, _name(Key.of_file(file)))}

    def _disown_ended(self, connection: Connection, dropped: Collection[str]) -> None:
        """Take dropped results from their ended owners: one that is made again is not what their videos were made from."""
        if keys := [Key.of_file(location) for location in dropped if location.startswith(STEPS_PREFIX)]:
            connection.execute(DISOWN_ENDED, _named(keys))
            self._leftovers.note([step_key(*key) for key in keys])


def _named(keys: Collection[Key]) -> list[dict[str, str]]:
    return [_name(key) for key in sorted(keys)]


def _name(key: Key) -> dict[str, str]:
    return {"of_scope": key.scope, "of_identity": key.identity}
