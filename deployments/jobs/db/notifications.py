"""Listen for job changes with PostgreSQL's LISTEN, so that a process need not poll.

`announcer.py` sends the notifications. SQLite has no notifications, and a connection pooler such as PgBouncer does not
forward them. In both cases, `Listener.is_listening` stays False.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context

from deployments.jobs.db.database import Database
from deployments.telemetry.logs import logger

log = logger(__name__)

QUEUED_CHANNEL = "aiprod_queued"  # the channel for "a job was queued"
CHANGED_CHANNEL = "aiprod_changed"  # the channel for "a job has changed in a way that clients see"; the payload is the job's id
RECONNECT_SECONDS = 1.0
# While listening, a process still polls at this interval, since a broken connection can go unnoticed for this long.
FALLBACK_POLL_SECONDS = 5.0


class Listener:
    """Listens to one channel, on a separate connection.

    The callback `on_payload` is called with each notification's payload. After each (re)connect it is called with None, since
    notifications may have been missed.
    """

    def __init__(self, database: Database, channel: str, on_payload: Callable[[str | None], None]) -> None:
        self._database = database
        self._channel = channel
        self._on_payload = on_payload
        self._task: asyncio.Task[None] | None = None
        self.is_listening = False

    def start(self) -> None:
        """Start listening in this event loop, unless already started or the database has no notifications."""
        if self._database.notifies and (self._task is None or self._task.done()):
            # The task outlives the request that starts it, so it must not inherit that request's context variables.
            self._task = asyncio.create_task(self._listen(), context=Context())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _listen(self) -> None:
        import psycopg  # an optional dependency
        from psycopg import sql

        engine = self._database.engine
        # Connect with the same keyword arguments as SQLAlchemy, except "context", which holds SQLAlchemy's type adapters.
        connect_kwargs = engine.dialect.create_connect_args(engine.url)[1]
        options = {name: value for name, value in connect_kwargs.items() if name != "context"}
        while True:
            try:
                async with await psycopg.AsyncConnection.connect(**options, autocommit=True) as connection:
                    await connection.execute(sql.SQL("LISTEN {}").format(sql.Identifier(self._channel)))
                    self.is_listening = True
                    self._on_payload(None)
                    async for notification in connection.notifies():
                        self._on_payload(notification.payload)
            except psycopg.Error as error:
                if self.is_listening:
                    log.warning("the job database's notifications broke off; polling until they are back: %s", type(error).__name__)
            finally:
                self.is_listening = False
            await asyncio.sleep(RECONNECT_SECONDS)
