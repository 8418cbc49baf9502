"""Configure how many connections a process holds to the job database, and for how long."""

import threading
from typing import Any
from weakref import WeakSet

from sqlalchemy import Engine, event

CONNECTIONS = 15  # per process, when it connects directly to the database
# SQLAlchemy's pool options for direct connections. All connections stay open. By default, SQLAlchemy keeps only five
# open, so a busy server would reconnect every few jobs. The most recently used connection is reused first (LIFO),
# because it already has the prepared statements.
DIRECT_POOL_OPTIONS: dict[str, Any] = {"pool_size": CONNECTIONS, "max_overflow": 0, "pool_use_lifo": True}

# A pooler is a proxy in front of PostgreSQL, such as PgBouncer. By default, PgBouncer admits 100 clients but has only
# 20 connections to the database. In its session mode, a client occupies one of the 20 until it disconnects. A client
# cannot find out whether that mode is on. So behind any pooler, a process opens fewer connections and closes them soon.
POOLER_CONNECTIONS = 8
POOLER_IDLE_SECONDS = 0.5  # behind a pooler, an idle connection is closed after this time
POOL_OPTIONS_BEHIND_POOLER: dict[str, Any] = {
    "pool_size": POOLER_CONNECTIONS,
    "pool_use_lifo": True,
    "pool_recycle": POOLER_IDLE_SECONDS,
    # -1 turns off the pool's own limit, because the pool miscounts after `close_idle_connections` has emptied it.
    # The class `Database` enforces the limit instead, and reads it from the option "connections" below.
    "max_overflow": -1,
    "execution_options": {"connections": POOLER_CONNECTIONS},
}


def close_idle_connections(engine: Engine) -> None:
    """From now on, close the engine's connections within POOLER_IDLE_SECONDS of their last use."""
    open_connections = WeakSet[object]()
    scheduled = threading.Lock()  # held while a timer is pending, so that there is only one timer

    def close() -> None:
        engine.pool.dispose()
        scheduled.release()
        if open_connections:  # `dispose` closes only idle connections; these are in use, or on their way back to the pool
            schedule()

    def schedule() -> None:
        if scheduled.acquire(blocking=False):
            timer = threading.Timer(POOLER_IDLE_SECONDS, close)
            timer.daemon = True
            timer.start()

    def note_opened(connection: object, record: object) -> None:
        open_connections.add(connection)
        schedule()

    def note_closed(connection: object, record: object) -> None:
        open_connections.discard(connection)

    event.listen(engine, "connect", note_opened)
    event.listen(engine, "close", note_closed)
