"""SQLite's writers run one at a time, and leave threads to the readers."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from filelock import FileLock, Timeout
from sqlalchemy import text

from aiprod_components.errors import DatabaseUnavailableError
from deployments.jobs.db import database as database_module
from deployments.jobs.db.database import open_database
from deployments.jobs.db.threads import THREADS, in_database_thread, in_writing_thread


@pytest.fixture
def opened(tmp_path):
    """Each database that it opens is what another process has of the same file."""
    databases = []
    yield lambda: databases.append(open_database(f"sqlite:///{tmp_path}/jobs.db")) or databases[-1]
    for database in databases:
        database.close()


def write(database, order, name):
    with database.write(durable=False):
        order.append(name)


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.001)


def is_held(file):
    try:
        with FileLock(file, timeout=0):
            return False
    except Timeout:
        return True


def test_the_writers_of_a_process_go_in_the_order_of_their_arrival(opened):
    database = opened()
    order = []
    with ThreadPoolExecutor(20) as pool, database.write():
        for number in range(20):
            pool.submit(write, database, order, number)
            until(lambda number=number: len(database.writer_queue._writers) == number + 2)
    assert order == list(range(20))


def test_a_process_with_a_long_queue_lets_another_process_write_next(opened, tmp_path, monkeypatch):
    monkeypatch.setattr("deployments.jobs.db.sqlite_writers.TURNSTILE_SECONDS", 60)
    ingress = opened()
    dispatcher = opened()
    order = []
    with ThreadPoolExecutor(11) as pool, ingress.write():
        for _ in range(10):
            pool.submit(write, ingress, order, "job")
        pool.submit(write, dispatcher, order, "heartbeat")
        until(lambda: is_held(tmp_path / "jobs.db-turn"))
    assert order == ["heartbeat", *["job"] * 10]


def test_a_process_that_freezes_in_the_turnstile_stops_no_other(opened, tmp_path):
    database = opened()
    order = []
    with FileLock(tmp_path / "jobs.db-turn"), ThreadPoolExecutor(1) as pool:
        pool.submit(write, database, order, "job").result(60)
    assert order == ["job"]


def test_a_writer_that_gives_up_leaves_the_queue(opened, monkeypatch):
    monkeypatch.setattr(database_module, "BUSY_SECONDS", 0.01)
    database = opened()
    order = []
    with ThreadPoolExecutor(1) as pool, database.write():
        assert isinstance(pool.submit(write, database, order, "late").exception(60), DatabaseUnavailableError)
    write(database, order, "next")
    assert order == ["next"]


def test_a_read_is_answered_while_more_writers_wait_than_there_are_threads(opened):
    database = opened()
    has_read = threading.Event()

    def slow_write():
        with database.write(durable=False):
            assert has_read.wait(60)

    def read():
        with database.read() as connection:
            return connection.scalar(text("SELECT 1"))

    async def both():
        writers = asyncio.gather(*(in_writing_thread(database, slow_write) for _ in range(3 * THREADS)))
        await asyncio.sleep(0)
        assert await in_database_thread(read) == 1
        has_read.set()
        await writers

    asyncio.run(both())
