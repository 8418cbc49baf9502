"""The job database behind a real PgBouncer with its default limits."""

import os
import secrets
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest
from sqlalchemy import make_url, text

from aiprod_components.errors import ConfigError
from deployments.config.settings import ApiArgs, QueueArgs
from deployments.jobs.db.database import open_database
from deployments.jobs.db.postgresql_engine import make_postgresql_engine
from deployments.jobs.db.threads import THREADS
from deployments.jobs.records import Job
from deployments.jobs.store import JobStore
from deployments.storage.claims import claim_storage
from testbed.servers.postgres import hand_over
from tests.support.deployments.jobs.samples import at_once, create

PROCESSES = 10  # ingresses and dispatchers: their threads outnumber the 100 clients that PgBouncer admits


@contextmanager
def pooled(postgres, **changed):
    """Run PgBouncer before the server, and give the URL of a new schema."""
    program = shutil.which("pgbouncer", path=f"{os.environ.get('PATH', '')}:/usr/sbin")
    if program is None:
        pytest.skip("PgBouncer is not installed")
    name = f"pooled_{secrets.token_hex(4)}"
    postgres.create_schema(name)
    folder = postgres.folder / name
    folder.mkdir()
    (folder / "users").write_text('"postgres" ""\n')
    settings = {"listen_addr": "", "unix_socket_dir": folder, "auth_type": "any", "auth_file": folder / "users", **changed}
    server = f"[databases]\n* = host={postgres.folder} user=postgres\n[pgbouncer]\n"
    (folder / "pooler.ini").write_text(server + "".join(f"{key} = {value}\n" for key, value in settings.items()))
    with subprocess.Popen([*hand_over(folder), program, "-q", folder / "pooler.ini"], stderr=subprocess.DEVNULL) as process:
        try:
            while not (folder / ".s.PGSQL.6432").exists():
                assert process.poll() is None
                time.sleep(0.01)
            yield f"postgres://postgres@/postgres?host={folder}&port=6432&options=-csearch_path%3D{name}"
        finally:
            process.kill()


@pytest.mark.parametrize("kind", ["sqlite", "direct", "pooled"])
def test_a_database_is_held_by_one_server_until_that_ends(kind, postgres, tmp_path):
    with ExitStack() as stack:
        if kind == "pooled":
            url = stack.enter_context(pooled(postgres, pool_mode="transaction"))
        else:
            url = f"sqlite:///{tmp_path}/shared.db" if kind == "sqlite" else postgres.create_schema("held")

        def claim(folder, database=url):
            args = {"families": [{"name": "miniature"}], "data": str(tmp_path / folder), "database": database}
            return claim_storage(ApiArgs.model_validate(args), url="http://127.0.0.1:1")

        refused = pytest.raises(ConfigError, match=r"uses the job database .* `database` of its own")
        with claim("first"), claim("other", postgres.create_schema(f"other_{kind}")), refused, claim("second"):
            pass
        with claim("second"):
            pass


@pytest.mark.parametrize(("mode", "ignored"), [("session", ""), ("transaction", "options")])
def test_settings_hold_whether_the_pooler_refuses_or_drops_them(mode, ignored, postgres):
    with pooled(postgres, pool_mode=mode, ignore_startup_parameters=ignored) as url, closing(open_database(url)) as database:
        store = JobStore(database, QueueArgs())
        jobs = [job for _ in range(3) for job in at_once(lambda number: create(store))]
        assert all(isinstance(job, Job) and store.get(job.id) == job for job in jobs)
        with database.read() as connection:
            shown = [connection.scalar(text(f"SHOW {name}")) for name in ("enable_seqscan", "lock_timeout", "search_path")]
        assert shown == ["off", "30s", url.rpartition("%3D")[2]]


@pytest.mark.timeout(120)
@pytest.mark.parametrize("mode", ["session", "transaction"])
def test_every_thread_of_many_processes_gets_a_connection(mode, postgres):
    def hold(database):
        with database.write() as connection:
            return connection.scalar(text("SELECT 1 FROM pg_sleep(0.1)"))

    with ThreadPoolExecutor(PROCESSES * THREADS) as threads, ExitStack() as stack:
        url = stack.enter_context(pooled(postgres, pool_mode=mode))
        databases = [stack.enter_context(closing(open_database(url))) for _ in range(PROCESSES)]
        assert sum(threads.map(hold, databases * THREADS)) == PROCESSES * THREADS


@pytest.mark.timeout(120)
def test_a_process_that_is_never_idle_lets_another_one_in(postgres):
    is_in = threading.Event()

    def work(database):
        while not is_in.is_set():
            with database.read() as connection:
                connection.execute(text("SELECT pg_sleep(0.05)"))

    with ThreadPoolExecutor(1) as thread, pooled(postgres, default_pool_size=1) as url, closing(open_database(url)) as busy:
        working = thread.submit(work, busy)
        open_database(url).close()
        is_in.set()
        working.result()


def test_a_pooler_gets_the_options_that_choose_its_server_and_no_settings():
    url = make_url("postgresql+psycopg://127.0.0.1:1/jobs?pgbouncer=true&options=endpoint%3Dep-cool-1 -c search_path%3Dours")
    query = make_postgresql_engine(url, str).url.query
    assert query["options"] == "endpoint=ep-cool-1"
    assert "pgbouncer" not in query
