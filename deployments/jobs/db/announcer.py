"""Announce committed job changes with PostgreSQL's NOTIFY, for the listeners in `notifications.py`.

In PostgreSQL, a transaction that notifies holds a server-wide lock while it commits, which would make job updates wait for
each other. So the transactions that change jobs never notify. Instead, a background thread sends the notifications
afterwards. Its transaction writes no rows, so its commit does not wait for the disk.
If the process dies before it sends, listeners see the change at their next poll.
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
from deployments.jobs.db.notifications import CHANGED_CHANNEL, QUEUED_CHANNEL

# Send one notification for each of several payloads.
NOTIFY = text("SELECT pg_notify(:channel, payload) FROM unnest(CAST(:payloads AS text[])) AS payload")
# The pause after each send, by channel. On a busy server, the changes during a pause go out together in the next send.
# - CHANGED_CHANNEL says that a job has changed; the payload is the job's id. Clients wait for this news, so the pause is short.
# - QUEUED_CHANNEL says that a job was queued. A dispatcher acts on this news only at its next poll, so the pause can be longer.
PAUSE_SECONDS = {CHANGED_CHANNEL: 0.02, QUEUED_CHANNEL: 0.25}


class Announcer:
    """Sends the notifications of one channel. On SQLite it does nothing."""

    def __init__(self, database: Database, channel: str) -> None:
        self._database = database
        self._channel = channel
        self._unsent: set[str] = set()  # the payloads for the next send
        self._lock = threading.Lock()
        self._thread = ThreadPoolExecutor(1, channel)  # one thread, named after the channel

    def announce(self, payloads: Collection[str]) -> None:
        """Arrange for the payloads to be sent after the caller's open transaction has committed. Return at once."""
        if payloads and self._database.engine.dialect.name == "postgresql":
            self._database.after_commit(partial(self._add, payloads))

    def _add(self, payloads: Collection[str]) -> None:
        with self._lock:
            if not self._unsent:  # otherwise a send is already scheduled, and will include these payloads
                self._thread.submit(self._send)
            self._unsent.update(payloads)

    def _send(self) -> None:
        with self._lock:
            payloads = list(self._unsent)
            self._unsent.clear()
        with suppress(UnavailableError), self._database.read() as connection:
            connection.execute(NOTIFY, {"channel": self._channel, "payloads": payloads})
        time.sleep(PAUSE_SECONDS[self._channel])
