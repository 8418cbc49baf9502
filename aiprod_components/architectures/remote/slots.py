"""Limit how many videos each remote server gets at once, and choose the least busy server.

A remote server, such as vLLM-Omni, generates the videos that the `remote` architecture forwards to it.
"""

import time
from collections.abc import Sequence
from threading import Lock

COOLDOWN_SECONDS = 5.0  # how long a server gets no new videos after it was unreachable or refused one


class ServerSlots:
    """Counts the free slots of each server. A slot is room for one running video, and each server has `per_server` slots.

    All threads of a replica share one instance.
    """

    def __init__(self, servers: Sequence[str], *, per_server: int) -> None:
        self._free = dict.fromkeys(servers, per_server)
        self._unavailable_until = dict.fromkeys(servers, 0.0)
        self._lock = Lock()

    def take(self, server: str | None = None) -> str | None:
        """Take a slot on the server with the most free slots, and return that server. Return None if no server is available.

        A resumed job passes the `server` on which its video already runs. A slot is then taken there, even if none is free.
        """
        with self._lock:
            if server is None:
                available = [name for name, free in self._free.items() if free > 0 and time.monotonic() >= self._unavailable_until[name]]
                if not available:
                    return None
                server = max(available, key=lambda name: self._free[name])
            self._free[server] = self._free.get(server, 0) - 1
            return server

    def release(self, server: str, *, is_unavailable: bool = False) -> None:
        """Free a slot. With `is_unavailable`, the server gets no new videos for `COOLDOWN_SECONDS`."""
        with self._lock:
            self._free[server] += 1
            if is_unavailable:
                self._unavailable_until[server] = time.monotonic() + COOLDOWN_SECONDS
