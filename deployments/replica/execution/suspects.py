"""Isolate a job that may have crashed a replica (a "suspect"): its next try has the replica to itself.

If that replica dies too, the job is known to be the cause, and no other job fails with it.
"""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from deployments.messages.orders import ForJob
from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.state import Account


@dataclass(eq=False)
class _CallEntry:
    """Represents one call that is in the replica, or waits to be admitted."""

    job: str | None  # the job's id; None for a call without a job
    priority: JobPriority = field(default_factory=JobPriority)
    created_at: float = 0.0  # when the job was created
    is_suspect: bool = False
    admitted: asyncio.Event = field(default_factory=asyncio.Event)
    # Set when this call is in the replica and keeps a more urgent call out. This call must then stop, so that the other can enter.
    must_yield: threading.Event = field(default_factory=threading.Event)

    @property
    def account(self) -> Account:
        """The call's job class and tenant."""
        return self.priority.job_class, self.priority.tenant

    def excludes(self, other: "_CallEntry") -> bool:
        """Return whether the two calls must not be in the replica together: their jobs differ, and one is a suspect."""
        return self.job != other.job and (self.is_suspect or other.is_suspect)

    def outranks(self, other: "_CallEntry") -> bool:
        """Return whether this call goes before the other.

        An interactive call goes before a batch call. Within one class, only calls of the same tenant are compared.
        A job's priority gives it a head start in seconds. This call goes first if its head start is longer than the
        other call's. If the other job is older, the difference in head starts must also exceed the difference in age.
        """
        own = self.priority
        theirs = other.priority
        if own.job_class != theirs.job_class:
            return own.job_class < theirs.job_class
        lead = own.head_start - theirs.head_start
        return own.tenant == theirs.tenant and lead > max(self.created_at - other.created_at, 0.0)


class Isolation:
    """Admits calls into one replica, and never admits a suspect together with another job's call.

    While there is no suspect, every call is admitted at once. Waiting calls are admitted by job class, then by priority,
    then by arrival. Use this class only in the event loop.
    """

    def __init__(self) -> None:
        self._inside = list[_CallEntry]()
        self._waiting = list[_CallEntry]()

    @asynccontextmanager
    async def admitted(self, job: ForJob | None) -> AsyncIterator[threading.Event]:
        """Admit a call for all its phases. Yield an event that is set when it blocks a call that outranks it."""
        visit = _CallEntry(None) if job is None else _CallEntry(job.claim.id, job.priority, job.created_at, job.is_suspect)
        self._line_up(visit)
        try:
            self._admit()
            await visit.admitted.wait()
            yield visit.must_yield
        finally:
            (self._inside if visit.admitted.is_set() else self._waiting).remove(visit)
            self._admit()

    def _line_up(self, visit: _CallEntry) -> None:
        """Put a call before those of its tenant and class that it outranks. The calls of other tenants keep their places."""
        has_passed = False
        for index, other in enumerate(self._waiting):
            if visit.account == other.account and (has_passed or visit.outranks(other)):
                self._waiting[index] = visit
                visit = other
                has_passed = True
        self._waiting.append(visit)

    def _admit(self) -> None:
        for visit in sorted(self._waiting, key=lambda visit: visit.priority.job_class):
            if others := [other for other in self._inside if visit.excludes(other)]:
                for other in others:
                    if visit.outranks(other):
                        other.must_yield.set()
                return
            self._waiting.remove(visit)
            self._inside.append(visit)
            visit.admitted.set()
