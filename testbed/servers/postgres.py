"""Run a PostgreSQL server in a folder of its own, and stop it when this process ends."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg
from psycopg import sql

TIMEOUT = 30.0  # seconds to start
# A server for tests may lose everything with the machine.
HASTY = {"fsync": "off", "synchronous_commit": "off", "full_page_writes": "off", "listen_addresses": ""}


@dataclass(frozen=True)
class Postgres:
    """A running server, reached by a socket in its folder alone."""

    folder: Path

    def url(self, database: str = "postgres") -> str:
        return f"postgresql+psycopg://postgres@/{database}?host={self.folder}"

    def create_database(self, name: str) -> str:
        """The URL of a new database."""
        self._execute(sql.SQL("CREATE DATABASE {}").format(sql.Identifier(name)))
        return self.url(name)

    def create_schema(self, name: str) -> str:
        """The URL of a new schema, which to its users is as good as a database and takes no time to make."""
        self._execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(name)))
        return f"{self.url()}&options=-csearch_path%3D{name}"

    def configure(self, name: str, value: str) -> None:
        """Change a setting of the running server."""
        self._execute(sql.SQL("ALTER SYSTEM SET {} = {}").format(sql.Identifier(name), value))
        self._execute(sql.SQL("SELECT pg_reload_conf()"))

    def _execute(self, statement: sql.SQL | sql.Composed) -> None:
        with psycopg.connect(f"host={self.folder} user=postgres dbname=postgres", autocommit=True) as connection:
            connection.execute(statement)


def find_programs() -> Path | None:
    """The folder of initdb and postgres, of the newest version."""
    in_path = shutil.which("initdb")
    found = [Path(in_path).resolve()] if in_path else sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=_version)
    return next((initdb.parent for initdb in reversed(found) if (initdb.parent / "postgres").exists()), None)


@contextmanager
def running_postgres(programs: Path, **changed: str) -> Iterator[Postgres]:
    with tempfile.TemporaryDirectory(prefix="pg", dir="/tmp") as name:  # short: the path of a socket has 107 characters
        folder, data, as_owner = Path(name), Path(name) / "data", hand_over(Path(name))
        initdb = [*as_owner, programs / "initdb", "-D", data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"]
        subprocess.run(initdb, check=True, capture_output=True, cwd=folder)
        with _serving(programs, folder, as_owner, HASTY | changed):
            yield Postgres(folder)


@contextmanager
def delayed_commits(programs: Path, primary: Postgres, *, milliseconds: int) -> Iterator[None]:
    """Let each commit that has written wait, with its locks held, for a standby that applies it so much later.

    The primary must run with `synchronous_commit` at `remote_apply`.
    """
    with tempfile.TemporaryDirectory(prefix="pg", dir="/tmp") as name:
        folder = Path(name)
        as_owner = hand_over(folder)
        source = ["-h", primary.folder, "-U", "postgres", "--checkpoint=fast"]
        copy = [*as_owner, programs / "pg_basebackup", *source, "-D", folder / "data", "--write-recovery-conf", "--no-sync"]
        subprocess.run(copy, check=True, capture_output=True, cwd=folder)
        # A standby needs at least as many connections as its primary.
        settings = {"recovery_min_apply_delay": f"{milliseconds}ms", "max_connections": "200"}
        with _serving(programs, folder, as_owner, HASTY | settings):
            primary.configure("synchronous_standby_names", "*")
            try:
                yield
            finally:
                primary.configure("synchronous_standby_names", "")


@contextmanager
def _serving(programs: Path, folder: Path, as_owner: list[str], settings: dict[str, str]) -> Iterator[None]:
    options = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
    server = [*as_owner, programs / "postgres", "-D", folder / "data", "-k", folder, *options]
    with (folder / "log").open("w") as log, subprocess.Popen(server, text=True, stdout=log, stderr=log, cwd=folder) as process:
        try:
            _wait_for(folder, process)
            yield
        finally:
            process.send_signal(signal.SIGQUIT)  # at once: nobody will need the data
            process.wait(TIMEOUT)


def _wait_for(folder: Path, process: "subprocess.Popen[str]") -> None:
    deadline = time.monotonic() + TIMEOUT
    while process.poll() is None and time.monotonic() < deadline:
        try:
            psycopg.connect(f"host={folder} user=postgres dbname=postgres").close()
            return
        except psycopg.OperationalError:
            time.sleep(0.05)
    raise RuntimeError(f"PostgreSQL did not start: {(folder / 'log').read_text()}")


def hand_over(folder: Path) -> list[str]:
    """Give root's folder to a user whom the servers accept. Return the words that run a program as its owner, and end it with this process.

    Popen's `user` would take a full fork, whose child crashes in gRPC's fork handlers while other threads use gRPC.
    """
    words = ["setpriv", "--pdeathsig", "QUIT"]
    if os.geteuid() != 0:
        return words if shutil.which("setpriv") else []
    names = {entry.pw_name: entry for entry in pwd.getpwall()}
    user = names.get("postgres") or names["nobody"]
    for path in (folder, *folder.iterdir()):
        os.chown(path, user.pw_uid, user.pw_gid)
    return [*words, f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]


def _version(initdb: Path) -> tuple[int, ...]:
    return tuple(int(part) for part in initdb.parts[-3].split(".") if part.isdigit())
