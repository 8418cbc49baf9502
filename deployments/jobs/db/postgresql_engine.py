"""Create the SQLAlchemy engine for PostgreSQL, connected directly or through a pooler such as PgBouncer."""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from sqlalchemy import URL, Connection, Engine, create_engine, event, func, select
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.exc import OperationalError

from deployments.jobs.db.database_url import POOLER_OPTION
from deployments.jobs.db.pool import DIRECT_POOL_OPTIONS, POOL_OPTIONS_BEHIND_POOLER, close_idle_connections

# PostgreSQL settings for each session.
SETTINGS = {
    # A process that hangs in a transaction must not hold its locks for long.
    "lock_timeout": "30s",
    "statement_timeout": "60s",
    # If a host vanishes while it claims or creates a job, it holds that tenant's lock for this long.
    "idle_in_transaction_session_timeout": "5s",
    # Force index scans: every query over many rows has a matching index. When the queue fills quickly, the planner's
    # statistics still show an empty table, and the planner would choose to read and sort all rows.
    # Without these settings, claiming from 100,000 queued jobs read 199,012 rows instead of 6.
    "enable_bitmapscan": "off",
    "enable_seqscan": "off",
    "enable_sort": "off",
    "jit": "off",  # the three settings above can inflate a query's estimated cost, which would trigger JIT compilation
}
# The client's TCP timeouts, in seconds unless noted. By default a call waits two hours for a server that has vanished, which
# would delay a failover as long. These timeouts also limit how long calls stay stuck after a network outage has ended.
CLIENT_TIMEOUTS = {
    "connect_timeout": "5",
    "keepalives_idle": "3",
    "keepalives_interval": "1",
    "keepalives_count": "3",
    "tcp_user_timeout": "5000",  # milliseconds
}
# The server's TCP timeouts, which close a vanished client's connections after 25 s. By default they stay for two hours, so three
# lost API hosts would use up PostgreSQL's default of 100 connections. Behind a pooler they are not set: they would only watch the pooler.
SERVER_TIMEOUTS = {
    "tcp_keepalives_idle": "10",
    "tcp_keepalives_interval": "5",
    "tcp_keepalives_count": "3",
    # In milliseconds. Keepalives are not sent while data, such as a NOTIFY message, is unacknowledged. This timeout covers that case.
    "tcp_user_timeout": "25000",
}
# A made-up setting that detects a pooler. It is sent when connecting, and then read back. A pooler does not pass it on.
DIRECT_MARKER_SETTING = "aiprod.direct"
# One `-c NAME=VALUE` or `--NAME=VALUE` in the URL's `options`.
OPTION = re.compile(r"(?<!\S)(?:-c\s*|--)([\w.-]+)=((?:\\.|\S)+)")  # a backslash escapes a space
# Matches the errors with which the poolers PgBouncer and Amazon's RDS Proxy refuse a connection that sends settings.
SETTINGS_REFUSED = re.compile("startup parameter|command-line options")
READ_ONLY = "25006"  # SQLSTATE for a write to a read-only server


def make_postgresql_engine(url: URL, to_json: Callable[[Any], str]) -> Engine:
    """Create the engine, and connect once to find out whether the URL leads to a pooler.

    A pooler's connections do not keep session settings, so there each transaction begins by setting them.
    """
    query = {"application_name": "aiprod", **CLIENT_TIMEOUTS, **url.query}
    url_options = str(query.pop("options", ""))  # the user's own session settings
    is_pooled = query.pop(POOLER_OPTION, None) == "true"
    url = url.set(query=query)
    engine = None if is_pooled else _direct_engine(url, url_options, to_json)
    if engine is None:
        engine = _pooled_engine(url, url_options, to_json)
    event.listen(engine, "handle_error", _leave_read_only_server)
    return engine


def _direct_engine(url: URL, own_options: str, to_json: Callable[[Any], str]) -> Engine | None:
    """Return an engine whose connections keep their settings, or None if the URL leads to a pooler."""
    settings = [f"-c {name}={value}" for name, value in {**SETTINGS, **SERVER_TIMEOUTS, DIRECT_MARKER_SETTING: "on"}.items()]
    engine = _create(url, " ".join([*settings, own_options]), to_json, **DIRECT_POOL_OPTIONS)
    if not _is_direct(engine):
        engine.dispose()
        return None
    engine.update_execution_options(notifies=True)  # LISTEN works only here: a pooler shares its connections among clients
    return engine


def _pooled_engine(url: URL, own_options: str, to_json: Callable[[Any], str]) -> Engine:
    settings = dict(SETTINGS)
    for name, value in OPTION.findall(own_options):
        settings[name.replace("-", "_")] = re.sub(r"\\(.)", r"\1", value)
    routing = OPTION.sub("", own_options).strip()  # for the pooler itself, such as Neon's endpoint=ID
    # A statement that is prepared on one of the pooler's connections is unknown on the next.
    engine = _create(url, routing, to_json, connect_args={"prepare_threshold": None}, **POOL_OPTIONS_BEHIND_POOLER)
    event.listen(engine, "begin", partial(_set_locally, settings))
    close_idle_connections(engine)
    return engine


def _create(url: URL, options: str, to_json: Callable[[Any], str], **more: Any) -> Engine:
    if options:
        url = url.update_query_dict({"options": options})
    return create_engine(url, isolation_level="READ COMMITTED", pool_pre_ping=True, json_serializer=to_json, hide_parameters=True, **more)


def _is_direct(engine: Engine) -> bool:
    try:
        with engine.connect() as connection:
            return connection.scalar(select(func.current_setting(DIRECT_MARKER_SETTING, True))) == "on"
    except OperationalError as error:
        if SETTINGS_REFUSED.search(str(error.orig)):
            return False
        raise


def _set_locally(settings: Mapping[str, str], connection: Connection) -> None:
    connection.execute(select(*(func.set_config(name, value, True) for name, value in settings.items())))


def _leave_read_only_server(context: ExceptionContext) -> None:
    """Close all connections when one leads to a read-only server: after a failover they would stay with the old one."""
    if getattr(context.original_exception, "sqlstate", None) == READ_ONLY:
        context.is_disconnect = True
