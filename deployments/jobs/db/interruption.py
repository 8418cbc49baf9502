"""Stop the queries of a database thread once nobody waits for their result."""

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from sqlalchemy import Connection, event
from sqlalchemy.exc import DBAPIError

from aiprod_components.errors import CancelledError

SQLITE_INSTRUCTIONS = 100_000  # between two checks, which is about a millisecond
CANCEL_SECONDS = 5.0  # max wait for PostgreSQL to take the cancellation


class Interruption:
    """Ends the transactions of one call with CancelledError, once another thread has called `request`."""

    def __init__(self) -> None:
        self._is_requested = threading.Event()
        self._postgresql: Any = None  # the driver's connection of the running transaction
        self._lock = threading.Lock()  # keeps that connection from going back to the pool while its query is being cancelled

    def request(self) -> None:
        """Stop the running query, and all later ones. With PostgreSQL this blocks for a round trip."""
        self._is_requested.set()
        with self._lock:
            if self._postgresql is not None:
                with suppress(self._postgresql.Error):  # the server is away, and the query fails anyway
                    self._postgresql.cancel_safe(timeout=CANCEL_SECONDS)

    @contextmanager
    def watching(self, connection: Connection) -> Iterator[None]:
        """Let `request` stop the statements that this block runs on a connection."""
        driver = connection.connection.driver_connection
        event.listen(connection, "before_cursor_execute", self._check)
        try:
            with self._asking(driver) if isinstance(driver, sqlite3.Connection) else self._cancelling(driver):
                yield
        except DBAPIError:
            self._check()
            raise
        finally:
            event.remove(connection, "before_cursor_execute", self._check)

    def _check(self, *_: object) -> None:
        if self._is_requested.is_set():
            raise CancelledError("nobody waits for this query")

    @contextmanager
    def _asking(self, sqlite: sqlite3.Connection) -> Iterator[None]:
        sqlite.set_progress_handler(self._is_requested.is_set, SQLITE_INSTRUCTIONS)
        try:
            yield
        finally:
            with suppress(sqlite3.ProgrammingError):  # an error has closed the connection
                sqlite.set_progress_handler(None, 0)

    @contextmanager
    def _cancelling(self, postgresql: Any) -> Iterator[None]:
        self._postgresql = postgresql
        try:
            yield
        finally:
            with self._lock:
                self._postgresql = None


INTERRUPTION = ContextVar[Interruption | None]("interruption", default=None)  # of the call that the current thread runs
