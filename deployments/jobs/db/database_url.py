"""Convert a job database URL, as a hosting provider or another driver writes it, into a SQLAlchemy URL.

PostgreSQL's client library, libpq, parses the hosts and checks the options. The password and the query string are
parsed here, because libpq refuses special characters that people often leave unescaped in them.
No error quotes the URL, which may contain a password.
"""

import os
import re
from urllib.parse import parse_qsl, unquote

from sqlalchemy import URL, make_url
from sqlalchemy.exc import ArgumentError

from aiprod_components.errors import ConfigError
from aiprod_components.extras import install_command

URL_HINT = "use sqlite:///FILE or postgresql://USER:PASSWORD@HOST/NAME"  # the advice in error messages
INVALID = f"the job database's URL is invalid; {URL_HINT}"
POOLER_OPTION = "pgbouncer"  # a URL option of the Prisma ORM; it says that the host is a connection pooler

SCHEME = re.compile(r"(?:jdbc:)?(?P<backend>\w+)(?:\+\w+)?://")
KEYWORDS = re.compile(r"\w+\s*=")  # matches a connection string that is no URL, such as `host=db user=aiprod`
# Splits what follows the scheme: USER:PASSWORD@HOSTS/DBNAME?QUERY. The password may contain an unescaped @.
# In `db:5432/jobs?user=me@corp`, however, 5432 is a port and starts no password. The first lookahead detects this case.
PARTS = re.compile(
    r"""
    (?:
        (?P<user> [^:/?\[]* )
        (?: :
            (?! \d+ (?: [/,] [^@]* )? \?\w+= )  # a port, and the @ is in the query
            (?P<password> [^@]* (?: @ (?: (?!\?\w+=) . )* )? )  # to the last @ before the query
        )?
        @
    )?
    (?P<hosts> [^/?]* )
    (?: / (?P<dbname> [^?]* ) )?
    (?: \? (?P<query> .* ) )?
    """,
    re.VERBOSE | re.DOTALL,
)
HOST_AND_PORT = re.compile(r"([\w.-]+):(\d+)")

# Options of Prisma, JDBC, asyncpg and node-postgres, with their libpq equivalents.
LIBPQ_OPTION_NAMES = {
    "ApplicationName": "application_name",
    "connectTimeout": "connect_timeout",
    "channelBinding": "channel_binding",
    "currentSchema": "schema",  # libpq has no such option, so `schema` is later turned into PostgreSQL's `search_path`
}
# Other drivers' SSL settings, with libpq's `sslmode` for each.
SSL_MODES = {"true": "require", "false": "disable", "no-verify": "require"}
# Options that are dropped: they tune another driver's pool and caches, or only identify the hosting provider.
IGNORED = (
    "connection_limit",
    "pool_timeout",
    "prepareThreshold",
    "prepared_statement_cache_size",
    "socket_timeout",
    "statement_cache_size",
    "supa",
    "uselibpqcompat",
)
# Options that are left out when the URL is shown.
SECRETS = ("sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")


def parse_url(text: str) -> URL:
    """Read a URL, or libpq's keywords. Raises ConfigError."""
    text = text.strip()
    if KEYWORDS.match(text):
        return _postgresql_url(_ask_libpq(text))
    if (scheme := SCHEME.match(text)) is None:
        raise ConfigError(INVALID)
    rest = text[scheme.end() :]
    match scheme["backend"].lower():
        case "sqlite":
            return _sqlite_url(rest)
        case "postgres" | "postgresql":
            return _postgresql_url(_read_options(rest))
        case other:
            raise ConfigError(f"the job database cannot be {other}; {URL_HINT}")


def show_url(url: URL) -> str:
    """Return a URL without its secrets."""
    return url.difference_update_query(SECRETS).render_as_string(hide_password=True)


def _sqlite_url(rest: str) -> URL:
    try:
        url = make_url(f"sqlite://{rest}")
    except ArgumentError, ValueError:
        raise ConfigError(INVALID) from None
    if url.database in (None, "", ":memory:"):
        raise ConfigError("the job database cannot be in memory, where it would be lost; use a file: sqlite:///jobs.db")
    return url


def _read_options(rest: str) -> dict[str, str]:
    """Return libpq's options for what follows a URL's scheme."""
    if (parts := PARTS.fullmatch(rest)) is None:
        raise ConfigError(INVALID)
    named = {name: unquote(parts[name]) for name in ("user", "password", "dbname") if parts[name]}
    hosts = _ask_libpq(f"postgresql://{parts['hosts']}")
    return named | hosts | _read_query(parts["query"] or "")


def _read_query(query: str) -> dict[str, str]:
    pairs = parse_qsl(query)
    options = {LIBPQ_OPTION_NAMES.get(name, name): value for name, value in pairs if name not in IGNORED}
    ssl = options.pop("ssl", None)
    if mode := options.get("sslmode", ssl):
        options["sslmode"] = SSL_MODES.get(mode, mode)
    if schema := options.pop("schema", None):
        options["options"] = f"{options.get('options', '')} -c search_path={schema}".strip()
    if socket := options.pop("unix_sock", None):  # pg8000's, in the examples of Cloud SQL
        options["host"], _, options["port"] = socket.partition("/.s.PGSQL.")
    # SQLAlchemy's way to name several: host=one:5432&host=two:5432
    if hosts := [_split_port(value) for name, value in pairs if name == "host"]:
        options["host"] = ",".join(host for host, _ in hosts)
        if any(port for _, port in hosts):
            options["port"] = ",".join(port for _, port in hosts)
    for name in sorted(options.keys() - {POOLER_OPTION}):
        unknown = f"the job database's URL has the option {name}, which libpq does not know; leave it out"
        _ask_libpq(f"{name}=''", refusal=unknown if name.isidentifier() else INVALID)
    return options


def _split_port(address: str) -> tuple[str, str]:
    found = HOST_AND_PORT.fullmatch(address)
    return (found[1], found[2]) if found else (address, "")


def _ask_libpq(text: str, *, refusal: str = INVALID) -> dict[str, str]:
    try:
        from psycopg import ProgrammingError, conninfo
    except ImportError as error:
        raise ConfigError(f"PostgreSQL's driver is not installed; {install_command('postgresql')}") from error
    try:
        options = conninfo.conninfo_to_dict(text)
    except ProgrammingError, UnicodeError:
        raise ConfigError(refusal) from None
    return {name: str(value) for name, value in options.items()}


def _postgresql_url(options: dict[str, str]) -> URL:
    query = dict(options)
    url = URL.create(
        "postgresql+psycopg",
        username=query.pop("user", None),
        password=query.pop("password", None),
        database=query.pop("dbname", None),
    )
    hosts = query.pop("host", "").split(",")
    ports = query.pop("port", "").split(",")
    if len(ports) == 1:
        ports *= len(hosts)
    if len(ports) != len(hosts) or not all(port.isdecimal() for port in ports if port):
        raise ConfigError(INVALID)
    has_several = len(hosts) > 1 or (not hosts[0] and "," in os.environ.get("PGHOST", ""))
    if has_several and "PGTARGETSESSIONATTRS" not in os.environ:
        query.setdefault("target_session_attrs", "read-write")  # else libpq takes a standby too
    if len(hosts) == 1 and not hosts[0].startswith(("/", "@")):  # these begin a socket's name
        return url.set(host=hosts[0] or None, port=int(ports[0]) if ports[0] else None, query=query)
    query["host"] = ",".join(hosts)
    if len(hosts) > 1 or ports[0]:
        query["port"] = ",".join(port or os.environ.get("PGPORT", "5432") for port in ports)
    return url.set(query=query)
