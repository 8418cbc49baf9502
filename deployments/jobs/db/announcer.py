"""Announce committed job changes with PostgreSQL's NOTIFY, for the listeners in `notifications.py`.

A transaction that notifies holds a server-wide lock until it commits. So writing transactions never notify.
A background thread does so afterwards, with a commit that does not wait for the disk.
If the process dies in between, listeners see the change with their next poll.
"""

import threading
import time
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

from sqlalchemy import text

from aiprod_components.errors import UnavailableError
from deployments.jobs.db.database import Database
from deployments.jobs.db.notifications import CHANGED, QUEUED

NOTIFY = text("SELECT pg_notify(:channel, payload) FROM unnest(CAST(:payloads AS text[])) AS payload")
# The pause after each notification, so that a busy server batches its changes into the next one. Clients wait for changes, but a
# dispatcher that is notified of a queued job acts only at its next poll.
PAUSE_SECONDS = {CHANGED: 0.02, QUEUED: 0.25}


class Announcer:
    """Sends the notifications of one channel. On SQLite it does nothing."""

    def __init__(self, database: Database, channel: str) -> None:
        self._database = database
        self._channel = channel
        self._unsent: set[str] = set()
        self._lock = threading.Lock()
        self._thread = ThreadPoolExecutor(1, channel)

    def announce(self, payloads: Collection[str]) -> None:
        """Send payloads once this thread's transaction has committed. Does not wait for that."""
        if payloads and self._database.engine.dialect.name == "postgresql":
            self._database.after_commit(partial(self._add, payloads))

    def _add(self, payloads: Collection[str]) -> None:
        with self._lock:
            if not self._unsent:
                self._thread.submit(self._send)
            self._unsent.update(payloads)

    def _send(self) -> None:
        with self._lock:
            payloads = list(self._unsent)
            self._unsent.clear()
        with suppress(UnavailableError), self._database.read() as connection:
            connection.execute(NOTIFY, {"channel": self._channel, "payloads": payloads})
        time.sleep(PAUSE_SECONDS[self._channel])
