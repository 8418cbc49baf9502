"""Opening databases: URLs, migrations, foreign and newer ones."""

import os
import stat
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing, suppress
from urllib.parse import quote

import pytest
from alembic.autogenerate import compare_metadata
from alembic.runtime.migration import MigrationContext
from sqlalchemy import Engine, event, func, inspect, select, text
from sqlalchemy.exc import DBAPIError

from aiprod_components.errors import ConfigError, DatabaseUnavailableError, StorageFullError, UnavailableError
from deployments.config.settings import QueueArgs
from deployments.jobs import migrations
from deployments.jobs.db import sqlite_engine
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import open_database
from deployments.jobs.records import Claim
from deployments.jobs.store import JobStore
from deployments.jobs.tables import ended_jobs, metadata
from tests.support.deployments.jobs.fixtures import KINDS
from tests.support.deployments.jobs.revisions import at_revision
from tests.support.deployments.jobs.samples import LEASE, at_once, claim, create
from tests.support.deployments.jobs.workers import open_only, working

SECRET = "hunter2"


@pytest.fixture(params=KINDS)
def new_url(request, tmp_path):
    """Return the URL of a database that nothing has been done to."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path / 'folder' / 'new.db'}"
    return request.getfixturevalue("postgres").create_schema(f"new_{os.urandom(4).hex()}")


def described(engine):
    """All that two databases must have in common, in words."""
    inspector = inspect(engine)
    return {table: described_table(inspector, table) for table in sorted(metadata.tables)}


def described_table(inspector, table):
    return {
        "columns": {
            column["name"]: (str(column["type"]), column["nullable"], column["default"]) for column in inspector.get_columns(table)
        },
        "key": inspector.get_pk_constraint(table),
        "checks": sorted((str(check["name"]), check["sqltext"]) for check in inspector.get_check_constraints(table)),
        "indexes": {str(index["name"]): described_index(index) for index in inspector.get_indexes(table)},
    }


def described_index(index):
    options = {name: str(value) for name, value in index.get("dialect_options", {}).items()}
    return index["column_names"], index.get("expressions"), bool(index["unique"]), options


def is_comparable(part, name, *_):
    """Alembic compares an index's expression as text, which PostgreSQL rewrites."""
    return not str(name).startswith("ix_jobs_errors")


@pytest.mark.filterwarnings("ignore:.*expression-based index")  # SQLite does not describe them; test_query_plans.py uses them
def test_the_migrations_make_the_tables_as_they_are_written_down(new_url):
    database = open_database(new_url)
    migrated = described(database.engine)
    with database.write() as connection:
        options = {"compare_type": True, "include_object": is_comparable}
        assert compare_metadata(MigrationContext.configure(connection, opts=options), metadata) == []
        metadata.drop_all(connection)
        metadata.create_all(connection)
    assert migrated == described(database.engine)
    database.close()


def test_a_database_is_opened_again_as_it_was(new_url):
    first = open_database(new_url)
    job = create(JobStore(first, QueueArgs()))
    first.close()
    second = open_database(new_url)
    assert JobStore(second, QueueArgs()).get(job.id) == job
    second.close()


def test_processes_that_start_at_once_make_one_database(new_url):
    with ExitStack() as stack:
        workers = [stack.enter_context(working(open_only, new_url)) for _ in range(4)]
        assert [worker.hear() for worker in workers] == ["ready"] * 4
        for worker in workers:
            worker.pipe.send("go")
        assert [worker.hear() for worker in workers] == ["opened"] * 4
    database = open_database(new_url)
    with database.read() as connection:
        assert connection.scalars(text("SELECT version_num FROM alembic_version")).all() == [migrations.list_revisions()[0]]
    database.close()


def test_threads_that_open_a_new_database_at_once_make_one(new_url):
    opened = []
    threads = [threading.Thread(target=lambda: opened.append(open_database(new_url))) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(opened) == 4
    for database in opened:
        database.close()


def test_a_database_of_a_newer_version_is_left_alone(new_url):
    database = open_database(new_url)
    with database.write() as connection:
        connection.execute(text("UPDATE alembic_version SET version_num = '9999'"))
    with pytest.raises(ConfigError, match=r"newer version.*9999"):
        open_database(new_url)
    with database.read() as connection:
        assert connection.scalar(text("SELECT version_num FROM alembic_version")) == "9999"
    database.close()


def test_a_migration_that_fails_leaves_the_database_as_it_was(new_url):
    database = open_database(new_url)
    with database.write() as connection:
        metadata.drop_all(connection)
        connection.execute(text("DROP TABLE alembic_version"))
        connection.execute(text("CREATE TABLE outbox (letter TEXT)"))  # somebody else's
    with pytest.raises(ConfigError, match=r"cannot be used: .*outbox.* already exists"):
        open_database(new_url)
    assert inspect(database.engine).get_table_names() == ["outbox"]
    database.close()


OLD_JOB = """
INSERT INTO jobs (id, tenant, status, family, pipeline, created_at, completed_at, record, shown,
                  cost, priority, rank, not_before, attempt, lost, begun, progress, stages, version)
VALUES ('old', 'ada', 'completed', 'miniature', 'distilled', 1, 2, '{}', '{}', 1, 0, 0, 0, 1, 0, true, '{}', '[]', 1)"""


def test_the_last_release_keeps_its_tenants_and_adds_more_after_the_migration(new_url):
    add_tenant = text("INSERT INTO tenants (tenant, weight, finish_tag) VALUES (:tenant, 2, 0)")  # as 0.4.0 does
    old = at_revision(new_url, "0011")
    with old.write() as connection:
        connection.execute(add_tenant, {"tenant": "ada"})
    new = open_database(new_url)
    with old.write() as connection:
        connection.execute(add_tenant, {"tenant": "bob"})
    with new.read() as connection:
        assert connection.execute(text("SELECT tenant, weight FROM tenants ORDER BY tenant")).all() == [("ada", 2), ("bob", 2)]
    old.close()
    new.close()


def test_an_older_version_works_on_while_a_new_one_copies_its_jobs(postgres):
    url = postgres.create_schema("upgraded")
    old, seen = at_revision(url, "0001"), []
    with old.write() as connection:
        connection.exec_driver_sql(OLD_JOB)

    def work(connection, cursor, statement, *rest):
        if statement.startswith("INSERT INTO ended_jobs"):
            with old.write() as other:
                other.exec_driver_sql("SET LOCAL lock_timeout = '1s'")
                seen.extend(other.exec_driver_sql("UPDATE jobs SET lease_until = 1 RETURNING id").scalars())

    event.listen(Engine, "before_cursor_execute", work)
    try:
        new = open_database(url)
    finally:
        event.remove(Engine, "before_cursor_execute", work)
    with new.read() as connection:
        assert seen == ["old"] == connection.scalars(select(ended_jobs.c.id)).all()
    old.close()
    new.close()


def test_a_new_version_waits_for_another_and_for_readers_longer_than_their_time_limits(postgres, monkeypatch):
    monkeypatch.setattr(migrations, "TABLE_LOCK_SECONDS", 0.05)
    monkeypatch.setattr(migrations, "PAUSE_SECONDS", 0.05)
    url = postgres.create_schema("waiting")
    old, opened = at_revision(url, "0001"), []
    thread = threading.Thread(target=lambda: opened.append(open_database(f"{url}%20-clock_timeout%3D50ms%20-cstatement_timeout%3D50ms")))
    with old.read() as reader:
        reader.execute(text("SELECT count(*) FROM jobs"))
        with old.read() as migrating:
            migrating.execute(select(func.pg_advisory_xact_lock(migrations.LOCK)))
            thread.start()
            time.sleep(0.3)
        time.sleep(0.3)
        assert thread.is_alive() and not opened
    thread.join(30)
    assert len(opened) == 1
    opened[0].close()
    old.close()


URLS = {
    "nonsense": "use sqlite:///FILE or postgresql",
    f"postgresql+psycopg://ada:{SECRET}@host:port/jobs": "use sqlite:///FILE or postgresql",
    f"mysql://ada:{SECRET}@host/jobs": "cannot be mysql; use sqlite:///FILE or postgresql",
    f"postgres://ada:{SECRET}@127.0.0.1:1/jobs?sslmod=require": "option sslmod",
    f"postgres://ada:{SECRET}@[::1/jobs": "invalid",
    f"host=127.0.0.1 port=1 password=my {SECRET}": "invalid",
    f"postgres://127.0.0.1:1/jobs?password={SECRET}&sslpassword={SECRET}": "refused",
    "sqlite://": "cannot be in memory",
    "sqlite:///:memory:": "cannot be in memory",
    "sqlite:////dev/null/jobs.db": "/dev/null/jobs.db cannot be written",
    f"postgresql+psycopg://ada:{SECRET}@127.0.0.1:1/jobs": r"ada:\*\*\*@127\.0\.0\.1:1/jobs cannot be used: .*refused",
}


@pytest.mark.parametrize("url", URLS)
def test_an_invalid_url_is_refused_without_showing_its_password(url):
    with pytest.raises(ConfigError, match=URLS[url]) as caught:
        open_database(url)
    assert SECRET not in str(caught.value)


def test_a_driver_that_is_not_installed_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    with pytest.raises(ConfigError, match=r"pip install 'aiprod\[postgresql\]'"):
        open_database("postgresql+psycopg://ada@127.0.0.1:1/jobs")


def test_a_file_that_is_no_database_is_refused(tmp_path):
    (tmp_path / "jobs.db").write_text("a letter to ada, " * 99)
    with pytest.raises(ConfigError, match=r"jobs\.db.*not a database"):
        open_database(f"sqlite:///{tmp_path / 'jobs.db'}")


def test_a_process_that_opens_the_file_twice_loses_no_write(tmp_path):
    file = tmp_path / "jobs.db"
    code = "import sqlite3, sys; db = sqlite3.connect(sys.argv[1]); print(*db.execute('PRAGMA user_version').fetchone()); db.close()"
    with closing(open_database(f"sqlite:///{file}")) as database, closing(open_database(f"sqlite:///{file}")):
        for number in (1, 2):
            with database.write() as connection:
                connection.exec_driver_sql(f"PRAGMA user_version = {number}")
            assert int(subprocess.check_output([sys.executable, "-c", code, file])) == number


def test_other_users_cannot_read_the_database_file(tmp_path):
    database = open_database(f"sqlite:///{tmp_path / 'jobs.db'}")
    with database.read():
        modes = {stat.S_IMODE(file.stat().st_mode) for file in tmp_path.glob("jobs.db*")}
    assert modes == {0o600}
    database.close()


def test_the_databases_clock_is_the_wall_clock_in_fractions_of_a_second(database):
    with database.read() as connection:
        times = [connection.execute(select(Clock())).scalar_one() for _ in range(3) if not time.sleep(0.005)]
    assert times[0] < times[1] < times[2] and abs(times[2] - time.time()) < 5


def test_a_reader_does_not_wait_for_a_writer(store, database):
    job = create(store)
    with database.write() as connection:
        connection.execute(text("UPDATE jobs SET family = 'ltx2'"))
        assert all(seen == job for seen in at_once(lambda number: store.get(job.id)))


def test_a_read_inside_a_write_is_a_part_of_it(store, database):
    with database.write():
        job = create(store)
        assert store.get(job.id) == job


def test_calls_after_a_commit_wait_for_the_outermost_write_and_end_with_a_rollback(database):
    called = []
    with suppress(LookupError), database.write():
        database.after_commit(lambda: called.append("rolled back"))
        raise LookupError
    with database.write():
        with database.write():
            database.after_commit(lambda: called.append("committed"))
        assert called == []
    assert called == ["committed"]


def test_a_writer_waits_for_another_one(store, database):
    done = []

    def work():
        create(store)
        done.append(time.monotonic())

    with database.write():
        create(store)
        thread = threading.Thread(target=work)
        thread.start()
        time.sleep(0.2)
        before = time.monotonic()
    thread.join(timeout=30)
    assert done and done[0] > before


def test_creating_and_ending_a_job_wait_for_the_disk_and_a_heartbeat_does_not(tmp_path):
    database, waits = open_database(f"sqlite:///{tmp_path / 'jobs.db'}"), []
    store = JobStore(database, QueueArgs())

    @event.listens_for(database.engine, "commit")
    def note(connection):
        if connection.get_execution_options().get("writes"):
            waits.append(connection.exec_driver_sql("PRAGMA synchronous").scalar() >= 2)

    create(store)
    held = Claim.of(claim(store))
    store.heartbeat([held], LEASE)
    store.finish(held, {}, [], None)
    database.close()
    assert waits == [True, False, False, True]


def test_a_lost_connection_is_told_as_such_and_the_next_one_works(server_database):
    store = JobStore(server_database, QueueArgs())
    with pytest.raises(UnavailableError, match="try again in a few seconds"):
        lose_connection(server_database)
    assert store.get("video_0") is None


def lose_connection(database):
    with database.write() as connection:
        mine = connection.scalar(text("SELECT pg_backend_pid()"))
        with database.write() as other:
            other.execute(text("SELECT pg_terminate_backend(:pid)"), {"pid": mine})
        connection.execute(text("SELECT 1"))


def test_a_database_that_a_failover_left_read_only_is_away_until_it_is_not(postgres):
    name = f"failing_{os.urandom(4).hex()}"
    database = open_database(postgres.create_database(name))
    store = JobStore(database, QueueArgs())
    with database.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.exec_driver_sql(f"ALTER DATABASE {name} SET default_transaction_read_only = on")
    database.engine.dispose()  # the connections to the old server are gone
    with pytest.raises(DatabaseUnavailableError):
        create(store)
    with database.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.exec_driver_sql("SET default_transaction_read_only = off")
        connection.exec_driver_sql(f"ALTER DATABASE {name} RESET default_transaction_read_only")
        connection.invalidate()
    assert create(store), "no connection stays with the server that was read-only"
    database.close()


def run(database, *statements):
    with database.write() as connection:
        for statement in statements:
            connection.exec_driver_sql(statement)


@pytest.mark.parametrize("statement", ["SELECT pg_sleep(1)", "DEALLOCATE prepared_elsewhere"])
def test_time_limits_and_statements_that_a_pooler_lost_are_passing_errors(statement, server_database):
    with pytest.raises(DatabaseUnavailableError):
        run(server_database, "SET LOCAL statement_timeout = '10ms'", statement)


def test_an_error_of_a_statement_itself_is_told_as_it_is(database):
    with pytest.raises(DBAPIError):
        run(database, "INSERT INTO fairness VALUES (1, 1, 1, 1)")  # there is one with this key


def test_a_missing_table_is_no_outage(database):
    with pytest.raises(DBAPIError):
        run(database, "SELECT * FROM nowhere")


@pytest.mark.parametrize(
    ("condition", "raised"),
    [("disk_full", StorageFullError), ("too_many_connections", DatabaseUnavailableError), ("program_limit_exceeded", DBAPIError)],
)
def test_errors_of_postgresql_are_told_apart_by_their_code(condition, raised, server_database):
    with pytest.raises(raised):
        run(server_database, f"DO $$ BEGIN RAISE {condition}; END $$")


def test_a_statement_that_the_driver_cannot_send_is_no_outage(server_database):
    values = (1,) * 2**16

    def send():
        with server_database.read() as connection:
            # On a busy machine the driver reads so long a statement for longer than a transaction may be idle.
            connection.exec_driver_sql("SET LOCAL idle_in_transaction_session_timeout = 0")
            connection.exec_driver_sql(f"SELECT 1 IN ({','.join('%s' for _ in values)})", values)

    with pytest.raises(DBAPIError):
        send()


def test_of_several_hosts_the_one_that_answers_is_used(postgres):
    postgres.create_schema("several")
    hosts = f"127.0.0.1:1,{quote(str(postgres.folder), safe='')}:5432"
    url = f"postgres://postgres:p@ss/w?rd@{hosts}/postgres?schema=several&channel_binding=prefer"
    with closing(open_database(url)) as database, database.read() as connection:
        assert connection.scalar(text("SELECT count(*) FROM several.jobs")) == 0


def test_a_file_on_a_network_file_system_is_open_on_one_machine_at_a_time(tmp_path, monkeypatch):
    (tmp_path / "my home").mkdir()
    home = str(tmp_path / "my home").replace(" ", "\\040")
    (tmp_path / "mounts").write_text(f"/dev/sda / ext4 rw 0 0\nserver:/home {home} nfs4 rw 0 0\n")
    monkeypatch.setattr(sqlite_engine, "MOUNTS", tmp_path / "mounts")
    monkeypatch.setattr(sqlite_engine, "BOOT_ID", tmp_path / "machine")
    url = f"sqlite:///{tmp_path}/my home/jobs.db"
    (tmp_path / "machine").write_text("one")
    with closing(open_database(url)), closing(open_database(url)):
        (tmp_path / "machine").write_text("two")
        with pytest.raises(ConfigError, match=r"open on another machine.*nfs4"):
            open_database(url)
    open_database(url).close()
