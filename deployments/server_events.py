"""Send events from the server's processes to the terminal of `aiprod serve`, such as that a stage is loading or a job has ended.

Each event is a line of JSON in a named pipe. Unlike a log file, a pipe does not grow. The server never blocks on the
pipe: an event that nobody reads is dropped.
"""

import json
import os
import select
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

EVENTS_PIPE_VARIABLE = "AIPROD_SERVER_EVENTS"  # the environment variable with the pipe's path
MAX_TEXT_LENGTH = 600  # max characters of each text in an event: Linux keeps a write to a pipe in one piece only up to 4096 bytes
POLL_SECONDS = 0.25  # how often the receiving thread checks whether it should stop


@dataclass(frozen=True)
class StageState:
    """Says that a stage, named as FAMILY/STAGE, has begun to load or is ready."""

    stage: str
    is_ready: bool


@dataclass(frozen=True)
class StartWaiting:
    """Says that the server cannot finish starting until something becomes available, such as the database."""

    reason: str


@dataclass(frozen=True)
class JobEnded:
    """Says that a job has completed, failed or been cancelled."""

    id: str
    status: str
    seconds: float
    error: str | None = None


@dataclass(frozen=True)
class QueuePaused:
    """Says that jobs wait, because an operator has paused the queue."""


Event = StageState | StartWaiting | JobEnded | QueuePaused
EVENT_CLASSES: dict[str, type[Event]] = {kind.__name__: kind for kind in (StageState, StartWaiting, JobEnded, QueuePaused)}


def send_event(event: Event) -> None:
    """Write an event into the pipe, if there is one and somebody reads it."""
    if (pipe := os.environ.get(EVENTS_PIPE_VARIABLE)) is None:
        return
    fields = {name: _shorten(value) for name, value in asdict(event).items()}
    line = json.dumps([type(event).__name__, fields], ensure_ascii=False) + "\n"
    with suppress(OSError), os.fdopen(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK), "wb", buffering=0) as writer:
        writer.write(line.encode(errors="backslashreplace"))


def _shorten(value: object) -> object:
    return f"{value[:MAX_TEXT_LENGTH]}…" if isinstance(value, str) and len(value) > MAX_TEXT_LENGTH else value


@contextmanager
def receiving_events(pipe: Path, on_event: Callable[[Event], None]) -> Iterator[None]:
    """Call `on_event` in a thread with each event that is sent inside the block."""
    is_over = threading.Event()

    def receive() -> None:
        rest = b""
        while True:
            is_last = is_over.is_set()
            select.select([reader], [], [], 0 if is_last else POLL_SECONDS)
            *lines, rest = (rest + (reader.read() or b"")).split(b"\n")
            for line in lines:
                kind, fields = json.loads(line)
                on_event(EVENT_CLASSES[kind](**fields))
            if is_last:
                return

    # Open for writing too: a pipe without a writer is always readable, and the thread would spin.
    with os.fdopen(os.open(pipe, os.O_RDWR | os.O_NONBLOCK), "rb", buffering=0) as reader:
        thread = threading.Thread(target=receive, name="server-events", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
