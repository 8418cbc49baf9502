"""Give a job that has lost a replica the next one to itself. If that is lost too, the job alone is to blame, and takes no other with it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from aiprod_components.errors import NotReadyError
from deployments.messages.orders import ForJob
from deployments.scheduling.standing import JobClass


@dataclass(eq=False)
class _Visit:
    """A call. Letting its `limit` expire cancels it."""

    job: str | None
    job_class: JobClass
    is_suspect: bool
    limit: asyncio.Timeout
    admitted: asyncio.Event = field(default_factory=asyncio.Event)

    def excludes(self, other: "_Visit") -> bool:
        return self.job != other.job and (self.is_suspect or other.is_suspect)


class Isolation:
    """Admits the calls of one replica by class, then by arrival. Without a suspect, none waits. Use it in the event loop.

    No interactive call waits for a batch's: that one gives way, and its job goes on later from what was kept.
    """

    def __init__(self) -> None:
        self._inside = list[_Visit]()
        self._waiting = list[_Visit]()

    @asynccontextmanager
    async def admitted(self, job: ForJob | None) -> AsyncIterator[None]:
        """Surround all phases of a call. Raises NotReadyError when it has had to give way."""
        limit = asyncio.timeout(None)
        if job is None:
            visit = _Visit(None, JobClass.INTERACTIVE, is_suspect=False, limit=limit)
        else:
            visit = _Visit(job.claim.id, job.standing.job_class, is_suspect=job.is_suspect, limit=limit)
        try:
            async with limit:
                self._waiting.append(visit)
                try:
                    self._admit()
                    await visit.admitted.wait()
                    yield
                finally:
                    (self._inside if visit.admitted.is_set() else self._waiting).remove(visit)
                    self._admit()
        except TimeoutError as error:
            if limit.expired():
                raise NotReadyError("a replica tries one job at a time after a loss, and an interactive one goes first") from error
            raise

    def _admit(self) -> None:
        for visit in sorted(self._waiting, key=lambda visit: visit.job_class):
            if in_the_way := [other for other in self._inside if visit.excludes(other)]:
                for other in in_the_way:
                    if other.job_class > visit.job_class and not other.limit.expired():
                        other.limit.reschedule(0)
                return
            self._waiting.remove(visit)
            self._inside.append(visit)
            visit.admitted.set()
