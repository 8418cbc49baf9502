"""Have another server make a video. This is the stage `engine` of a model that runs on remote servers.

The stage creates a job on one of those servers, follows the job's progress, downloads the video, and deletes
the job. In this file, "job" always means the job on the remote server.

Each video is requested only once, even across attempts. For that, the stage keeps a "note": a short text that
outlives the process. The stage writes the server's address into the note before it sends the request, and adds
the job's id afterwards. If a later attempt finds an id in the note, it waits for that job. If the note never gets
an id, the attempt cannot know whether a job exists, and fails with an error that says so.

A video is requested again in only two cases. Either the server has lost the job, or the job ran at the same time
as another on a server that can mix up their results (see `overlaps.py`).
"""

import logging
import time
from contextlib import suppress
from enum import Enum, auto
from functools import partial

import torch

from aiprod_components.architectures.remote.client import RESPONSE_SECONDS, EngineClient, Job, Status, answer_lost
from aiprod_components.architectures.remote.deletion import Deleter
from aiprod_components.architectures.remote.family import RemoteFamily
from aiprod_components.architectures.remote.overlaps import Overlaps
from aiprod_components.architectures.remote.remote_video import read_remote_video
from aiprod_components.architectures.remote.slots import ServerSlots
from aiprod_components.calls import RequestVideo
from aiprod_components.errors import EngineError, UnavailableError
from aiprod_components.media.images import as_image
from aiprod_components.stages.base import Notes, Progress
from aiprod_components.values import Video

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0  # the pause between two polls of a server
MAX_UNREACHABLE_SECONDS = 900.0  # how long a server may be unreachable during a job, or withhold a finished file
# How long an attempt waits when it finds a note without a job id. After this time, the process that sent the
# request has either added the id or died.
JOB_ID_WAIT_SECONDS = RESPONSE_SECONDS + 10.0
MAX_STARTS = 5  # how many times one call may request its video
# Some servers exit when their model fails, and so lose the job. If that happens this many times to the same
# video, the video is taken to be the cause, and is not requested again.
MAX_SERVER_EXITS = 2


class RestartReason(Enum):
    """Why a video must be started again."""

    LOST = auto()  # the server no longer has the job
    OVERLAPPED = auto()  # the job ran at the same time as another, so it may have got the other job's video


class NoNotes:
    """Notes that store nothing, for calls that no other process would resume."""

    def read(self) -> str:
        return ""

    def write(self, text: str) -> None:
        pass

    def is_over(self) -> bool:
        """Return whether no later attempt can need the remote job, so that it may be deleted."""
        return True


class RemoteEngine:
    """The `engine` stage. Several calls can run at once: one for each job that the remote servers have a slot for."""

    def __init__(self, family: RemoteFamily, *, device: torch.device) -> None:
        self._name = family.name
        self._engine = family.engine
        self._client = EngineClient(family)
        self._overlaps = Overlaps(self._client) if family.engine.swaps_results else None
        self._deleter = Deleter(self._client, self._overlaps)
        self._slots = ServerSlots(family.servers, per_server=family.options.in_flight if self._overlaps is None else 1)
        if self._overlaps is not None and family.options.in_flight > 1:
            log.warning(
                "in_flight %d of %s counts as 1: %s makes one video at a time", family.options.in_flight, family.name, family.engine.title
            )

    def run(self, call: RequestVideo, progress: Progress) -> Video:
        return self.run_noted(call, progress, notes=NoNotes())

    def run_noted(self, call: RequestVideo, progress: Progress, *, notes: Notes) -> Video:
        """Return the video. Raises EngineError with the server's reason when there is none."""
        losses = 0
        for _ in range(MAX_STARTS):
            noted = self._resume(progress, notes)
            job = noted or self._begin(call, progress, notes)
            try:
                data = self._await(job, progress, notes, is_resumed=noted is not None)
            finally:
                self._slots.release(job.server)
                self._deleter.delete(job, may_delete=notes.is_over)
            if isinstance(data, bytes):
                image = None if call.picture is None else as_image(call.picture)
                return read_remote_video(data, name=self._name, image=image, mute=bool(call.mute))
            losses += data is RestartReason.LOST
            if self._engine.ends_on_error and losses == MAX_SERVER_EXITS:
                raise EngineError(
                    f"{self._name}'s server ended {MAX_SERVER_EXITS} times while it made this video, as {self._engine.title} does when its "
                    "model fails; ask for a smaller video, or its operator can read its log and check size_multiple"
                )
            notes.write("")
        raise EngineError(
            f"{self._name}'s server lost this video, or made it beside another, {MAX_STARTS} times; "
            "its operator can see that it stays up and has no other clients"
        )

    def _resume(self, progress: Progress, notes: Notes) -> Job | None:
        """Return the job that an earlier attempt began, if any. One that is just being asked for gets its id within a minute."""
        began = time.monotonic()
        while noted := notes.read().split():
            if (job := Job(*noted)).id:
                self._slots.take(job.server)
                return job
            if time.monotonic() - began > JOB_ID_WAIT_SECONDS:
                raise answer_lost(self._name)
            self._pause(progress, 0)
        return None

    def _begin(self, call: RequestVideo, progress: Progress, notes: Notes) -> Job:
        """Create the job on a server with a free slot, waiting for one as long as it takes."""
        while True:
            if (server := self._slots.take()) is not None:
                try:
                    job = self._ask(server, call, notes)
                except BaseException:
                    self._slots.release(server)
                    raise
                if job is not None:
                    return job
                self._slots.release(server, is_unavailable=True)
                log.info("%s takes no video for %s now", server, self._name)
            self._pause(progress, 0)

    def _ask(self, server: str, call: RequestVideo, notes: Notes) -> Job | None:
        if not self._client.is_ready(server):
            return None
        if (earlier_ids := "" if self._overlaps is None else self._overlaps.list_if_idle(server)) is None:
            return None
        notes.write(str(Job(server)))
        is_free = partial(self._overlaps.is_still_idle, server, earlier_ids=earlier_ids) if self._overlaps else lambda: True
        if (created := self._client.create(server, call, is_free=is_free)) is None:
            with suppress(UnavailableError):  # a note of the next request takes its place
                notes.write("")
            return None
        job = Job(server, created, earlier_ids)
        try:
            notes.write(str(job))
        except UnavailableError:  # the first note is there, so nobody asks again
            log.warning("the id of job %s could not be noted: it is lost if this process ends before the job", job.id)
        return job

    def _await(self, job: Job, progress: Progress, notes: Notes, *, is_resumed: bool) -> bytes | RestartReason:
        """Return the job's file, or why it must be begun again."""
        seen_at = time.monotonic()
        percent = 0
        was_away = is_resumed
        while True:
            if (status := self._client.look(job.server, job.id)) is None:
                was_away = True
            elif not status.is_known:
                if was_away:
                    log.warning("%s was restarted and has lost job %s", job.server, job.id)
                    return RestartReason.LOST
                raise EngineError(
                    f"{self._name}'s server does not know the video that it had begun: somebody deleted it there, or one address leads to "
                    "several servers, and each needs its own in url"
                )
            else:
                percent = max(percent, status.percent)
                was_away = False
                if status.percent < 100:
                    seen_at = time.monotonic()
                elif (
                    ran_alone := self._overlaps is None or self._overlaps.ran_alone(job.server, job.id, earlier_ids=job.earlier_ids)
                ) is False:
                    log.warning("%s ran job %s beside another: its result is discarded; restart that server", job.server, job.id)
                    return RestartReason.OVERLAPPED
                elif ran_alone and (data := self._collect(job, status)) is not None:
                    return data
            if time.monotonic() - seen_at > MAX_UNREACHABLE_SECONDS:
                raise EngineError(
                    f"{self._name}'s server has not sent this video, nor said how far it is, for {MAX_UNREACHABLE_SECONDS / 60:g} minutes"
                )
            self._pause(progress, min(percent, 99))

    def _collect(self, job: Job, status: Status) -> bytes | None:
        """Return an ended job's file; None: there is no response now. Raises EngineError with the reason when it has failed."""
        if status.failure is not None:
            log.warning("job %s failed on %s, whose log may say more", job.id, job.server)
            raise EngineError(f"{self._name}'s server: {status.failure}")
        return self._client.fetch(job.server, job.id) if status.url is None else self._client.fetch_uploaded(status.url)

    def _pause(self, progress: Progress, percent: int) -> None:
        """Report, and wait a moment. Raises CancelledError when the work has been cancelled."""
        progress.advance(percent, 100)
        time.sleep(POLL_SECONDS)
