"""Announce committed job changes with PostgreSQL's NOTIFY, for the listeners in `notifications.py`.

A transaction that notifies holds a server-wide lock until it commits. So the transactions that change jobs never notify.
A background thread sends the notifications afterwards, with a commit that does not wait for the disk.
If the process dies before that, listeners see the change at their next poll.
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

# Send one notification for each of several payloads.
NOTIFY = text("SELECT pg_notify(:channel, payload) FROM unnest(CAST(:payloads AS text[])) AS payload")
# The pause after each send, by channel, so that a busy server collects its changes into the next send. CHANGED has a short
# pause because clients wait for it. QUEUED can have a longer one, because a dispatcher acts on it only at its next poll.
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
