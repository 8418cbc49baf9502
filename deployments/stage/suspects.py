"""Give a job that has lost a replica the next one to itself. If that is lost too, the job alone is to blame, and takes no other with it."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from deployments.messages.orders import ForJob
from deployments.scheduling.standing import JobClass


@dataclass(eq=False)
class _Visit:
    """A call in the replica."""

    job: str | None
    job_class: JobClass = JobClass.INTERACTIVE
    is_suspect: bool = False
    admitted: asyncio.Event = field(default_factory=asyncio.Event)
    in_the_way: threading.Event = field(default_factory=threading.Event)

    def excludes(self, other: "_Visit") -> bool:
        return self.job != other.job and (self.is_suspect or other.is_suspect)


class Isolation:
    """Admits the calls of one replica by class, then by arrival. Without a suspect, none waits. Use it in the event loop."""

    def __init__(self) -> None:
        self._inside = list[_Visit]()
        self._waiting = list[_Visit]()

    @asynccontextmanager
    async def admitted(self, job: ForJob | None) -> AsyncIterator[threading.Event]:
        """Surround all phases of a call. Give an event that is set when it is a batch's, and keeps an interactive call waiting."""
        visit = _Visit(None) if job is None else _Visit(job.claim.id, job.standing.job_class, job.is_suspect)
        self._waiting.append(visit)
        try:
            self._admit()
            await visit.admitted.wait()
            yield visit.in_the_way
        finally:
            (self._inside if visit.admitted.is_set() else self._waiting).remove(visit)
            self._admit()

    def _admit(self) -> None:
        for visit in sorted(self._waiting, key=lambda visit: visit.job_class):
            if others := [other for other in self._inside if visit.excludes(other)]:
                for other in others:
                    if other.job_class > visit.job_class:
                        other.in_the_way.set()
                return
            self._waiting.remove(visit)
            self._inside.append(visit)
            visit.admitted.set()
