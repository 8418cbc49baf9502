"""Create the loggers of the server's modules, and add the fields that say which job a line is about.

With `logging_config: {encoding: JSON}` or RAY_SERVE_LOG_ENCODING=JSON, Ray Serve writes JSON lines that include a record's extra
attributes. We add `job`, `attempt`, `trace_id` and `step`. The field `job` cannot be called `job_id`: Serve uses that name
for Ray's own job id, and would remove the field. Never log a prompt.
"""

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from logging.handlers import MemoryHandler
from typing import Any

SERVE_LOGGER = "ray.serve"  # Serve attaches its handlers to this logger in every replica
INNER_CALL = re.compile(r"CALL \w+ OK ")  # Serve's access log line for a successful call between deployments
# The fields of the current `log_context`.
_fields: ContextVar[Mapping[str, str]] = ContextVar("log_fields", default={})  # noqa: B039 never changed in place


def logger(module: str) -> logging.Logger:
    """Return a module's logger, as a child of Serve's. For example, api/ingress.py gets `ray.serve.aiprod.api.ingress`."""
    return logging.getLogger(f"{SERVE_LOGGER}.aiprod.{module.removeprefix('deployments.')}")


@contextmanager
def log_context(**fields: str) -> Iterator[None]:
    """Add these fields to every log record made in the block, including those of tasks that the block starts."""
    token = _fields.set({**_fields.get(), **fields})
    try:
        yield
    finally:
        _fields.reset(token)


def install() -> None:
    """Make this process's log records carry the fields of `log_context`. Calling it again changes nothing."""
    current_factory = logging.getLogRecordFactory()
    if not isinstance(current_factory, _Factory):
        logging.setLogRecordFactory(_Factory(current_factory))
    serve = logging.getLogger(SERVE_LOGGER)
    serve.addFilter(_should_log)
    _format_stderr_like_file(serve)


def _should_log(record: logging.LogRecord) -> bool:
    """Return False for Serve's lines about successful calls between the server's own processes. Each video causes twenty."""
    if not getattr(record, "serve_access_log", False):
        return True
    return INNER_CALL.match(record.getMessage()) is None


def _format_stderr_like_file(serve: logging.Logger) -> None:
    """Format stderr as JSON if Serve's log file is JSON.

    Serve itself always writes plain text to stderr. But in Kubernetes, log collectors read stderr and not the file.
    """
    # Serve writes its log file through a `MemoryHandler`, whose `target` is the file's handler.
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
