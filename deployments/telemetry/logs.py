"""Create the loggers of the server's modules, and add the fields that say which job a line is about.

Ray Serve writes JSON lines with `logging_config: {encoding: JSON}` or RAY_SERVE_LOG_ENCODING=JSON, including all extra
attributes of a record. Here these are `job` (Serve removes `job_id`, which is Ray's), `attempt`, `trace_id` and `step`.
Never log a prompt.
"""

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from logging.handlers import MemoryHandler
from typing import Any

SERVE_LOGGER = "ray.serve"  # Serve sets its handlers up in every replica
INNER_CALL = re.compile(r"CALL \w+ OK ")
_fields: ContextVar[Mapping[str, str]] = ContextVar("log_fields", default={})  # noqa: B039 never changed in place


def logger(module: str) -> logging.Logger:
    """Return a module's own logger, below Serve's: `log = logger(__name__)` in api/ingress.py is `ray.serve.aiprod.api.ingress`."""
    return logging.getLogger(f"{SERVE_LOGGER}.aiprod.{module.removeprefix('deployments.')}")


@contextmanager
def log_context(**fields: str) -> Iterator[None]:
    """Add these fields to every record made inside, also by tasks and copied contexts that start there."""
    token = _fields.set({**_fields.get(), **fields})
    try:
        yield
    finally:
        _fields.reset(token)


def install() -> None:
    """Make this process's log records carry the fields of `log_context`. Calling it again changes nothing."""
    make = logging.getLogRecordFactory()
    if not isinstance(make, _Factory):
        logging.setLogRecordFactory(_Factory(make))
    serve = logging.getLogger(SERVE_LOGGER)
    serve.addFilter(_is_worth_a_line)
    _format_stderr_like_file(serve)


def _is_worth_a_line(record: logging.LogRecord) -> bool:
    """Drop Serve's lines about successful calls between the server's own processes: twenty for each video."""
    return INNER_CALL.match(record.getMessage()) is None if getattr(record, "serve_access_log", False) else True


def _format_stderr_like_file(serve: logging.Logger) -> None:
    """Write JSON to stderr too where the log file has it: Serve writes text there, and in a pod stderr is what log collectors read."""
    for file in [handler for handler in serve.handlers if isinstance(handler, MemoryHandler)]:
        for stream in [handler for handler in serve.handlers if type(handler) is logging.StreamHandler]:
            if file.target is not None and file.target.formatter is not stream.formatter:  # for text they share one
                stream.setFormatter(file.target.formatter)
                stream.filters = list(dict.fromkeys([*stream.filters, *file.filters]))


class _Factory:
    """Adds the fields to new records. A filter would not do: it sees the records of its own logger only."""

    def __init__(self, make: Any) -> None:
        self._make = make

    def __call__(self, *arguments: Any, **named: Any) -> logging.LogRecord:
        record = self._make(*arguments, **named)
        for name, value in _fields.get().items():
            setattr(record, name, value)
        return record
