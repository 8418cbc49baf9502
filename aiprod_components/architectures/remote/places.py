"""Places for videos on the servers of a model."""

import time
from collections.abc import Sequence
from threading import Lock

AWAY_SECONDS = 5.0  # that a server without an answer is left alone


class Places:
    """`each` on every server, shared by the threads of a replica."""

    def __init__(self, servers: Sequence[str], *, each: int) -> None:
        self._free = dict.fromkeys(servers, each)
        self._away_until = dict.fromkeys(servers, 0.0)
        self._lock = Lock()

    def take(self, server: str | None = None) -> str | None:
        """Take a place on this server, or on the one with the most (None: there is none). A server that was named may get too many."""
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
