"""Limit how many videos each remote server gets at once, and choose the least busy server."""

import time
from collections.abc import Sequence
from threading import Lock

AWAY_SECONDS = 5.0  # how long an unreachable server gets no new videos


class ServerSlots:
    """Counts the free slots of the servers, which have `each` slots each. All threads of a replica share one instance."""

    def __init__(self, servers: Sequence[str], *, each: int) -> None:
        self._free = dict.fromkeys(servers, each)
        self._away_until = dict.fromkeys(servers, 0.0)
        self._lock = Lock()

    def take(self, server: str | None = None) -> str | None:
        """Take a slot on the server with the most free ones, and return that server, or None. A given `server` is used even if full."""
        with self._lock:
            if server is None:
                there = [name for name, free in self._free.items() if free > 0 and time.monotonic() >= self._away_until[name]]
                if not there:
                    return None
                server = max(there, key=lambda name: self._free[name])
            self._free[server] = self._free.get(server, 0) - 1
            return server

    def give_back(self, server: str, *, is_away: bool = False) -> None:
        with self._lock:
            self._free[server] += 1
            if is_away:
                self._away_until[server] = time.monotonic() + AWAY_SECONDS
