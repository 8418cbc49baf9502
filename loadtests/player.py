"""Send scheduled requests when they are due, whatever became of earlier ones, and record a row for each.

Latency counts from the time at which a request was due. It includes the sender's own delay, which is also recorded as `late`.
"""

import time
from collections.abc import Callable, Sequence
from typing import Any

import gevent
from gevent.event import Event
from locust.event import EventHook

from aiprod_client.errors import AiprodClientError, NoAnswerError
from loadtests.faces import Face, record_call
from loadtests.traffic import ScheduledRequest

FINAL = ("completed", "failed", "cancelled")
Connect = Callable[[], Face]


class Player:
    """Sends one traffic. A video that takes longer than `patience` seconds counts as failed."""

    def __init__(self, requests: Sequence[ScheduledRequest], faces: dict[str, Connect], event: EventHook, *, patience: float) -> None:
        self.requests, self._faces, self._event, self._timeout = requests, faces, event, patience
        self.rows: list[dict[str, Any]] = []
        self._begins = 0.0
        self._left = len(requests)
        self._ended = Event()

    @property
    def is_over(self) -> bool:
        return self._left == 0

    def begin(self, *, after: float) -> None:
        """Set the start of the traffic, `after` seconds from now."""
        self._begins = time.perf_counter() + after

    def send_all(self, persona: str) -> None:
        """Send a persona's requests when they are due. Returns when the requests of all personas have ended."""
        for request in self.requests:
            if request.persona == persona:
                gevent.sleep(max(self._begins + request.arrival.at - time.perf_counter(), 0.0))
                gevent.spawn(self._send, request)
        self._ended.wait()

    def _send(self, request: ScheduledRequest) -> None:
        due = self._begins + request.arrival.at
        row: dict[str, Any] = {
            "class": request.arrival.class_name,
            "persona": request.persona,
            "face": request.face,
            "at": request.arrival.at,
            "late": time.perf_counter() - due,
        }
        try:
            self._record({**row, **self._outcome(request, due=due), "latency": time.perf_counter() - due})
        finally:
            self._left -= 1
            if self.is_over:
                self._ended.set()

    def _outcome(self, request: ScheduledRequest, *, due: float) -> dict[str, Any]:
        try:
            return self._run(request, due=due)
        except AiprodClientError as error:
            return {"status": "failed", "error": str(error)}

    def _run(self, request: ScheduledRequest, *, due: float) -> dict[str, Any]:
        face = self._faces[request.face]()
        try:
            late = NoAnswerError(f"it was not finished after {self._timeout:g} s", code="timeout")
            with gevent.Timeout(max(due + self._timeout - time.perf_counter(), 0.0), late):
                return self._await_end(face, request, due=due)
        finally:
            face.close()

    def _await_end(self, face: Face, request: ScheduledRequest, *, due: float) -> dict[str, Any]:
        """Create a video, watch it and download it. Raises AiprodClientError unless it completes, or is cancelled as planned."""
        after = request.arrival.cancel_after
        video = face.create(request.arrival.body)
        gevent.get_hub().loop.update_now()  # a timer counts from the time that the loop has noted, which on a busy machine is long past
        cancellation = None if after is None else gevent.spawn_later(max(due + after - time.perf_counter(), 0.0), face.cancel, video)
        last: dict[str, Any] = {"status": "unknown"}
        try:
            for last in face.changes(video):
                if last["status"] in FINAL:
                    break
        finally:
            if cancellation is not None:
                cancellation.kill()
        if last["status"] == "completed":
            size = face.download(video)
            return {"status": "completed", "id": video, "bytes": size, "stages": list(last.get("stages", []))}
        if last["status"] == "cancelled" and after is not None:
            return {"status": "cancelled", "id": video}
        raise AiprodClientError(f"{video} ended as {last['status']}: {last.get('error')}", code="ended")

    def _record(self, row: dict[str, Any]) -> None:
        self.rows.append(row)
        failure = AiprodClientError(row["error"], code="failed") if row["status"] == "failed" else None
        ended = "cancelled" if row["status"] == "cancelled" else "until downloaded"
        name = f"{row['class']} ({row['persona']}), {ended}"
        record_call(self._event, f"video, {row['face']}", name, seconds=row["latency"], failure=failure, size=row.get("bytes", 0))
