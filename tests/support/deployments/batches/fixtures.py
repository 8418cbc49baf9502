"""the real API on a port, and real dispatchers in a thread, whose stages are stand-ins without weights"""

import asyncio
import json
import secrets
import threading
import time
from contextlib import AsyncExitStack

import pytest
from openai import DefaultHttpxClient, OpenAI
from sqlalchemy import update

from aiprod_client import batches as client_batches
from aiprod_components.errors import NumericalError
from deployments.batches import feeder, pauses
from deployments.dispatcher import dispatcher, known_stages
from testbed.servers.api import make_api
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.stages_here import Stages, working
from tests.support.loopback import LOOPBACK
from tests.support.served import Server

SMALL = {"num_frames": 5, "size": "64x64", "pipeline": "ti2vid_one_stage"}
on_both_databases = pytest.mark.parametrize("database", ["sqlite", pytest.param("postgresql", marks=pytest.mark.slow)], indirect=True)


def line(custom_id, prompt="a red ball", **fields):
    return json.dumps({"custom_id": custom_id, "method": "POST", "url": "/v1/videos", "body": {"prompt": prompt, **SMALL, **fields}})


def until(condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)  # many conditions are requests, which take the processor from the work
    return found


def pass_time(world, table, column, amount):
    with world.storage.database.write() as connection:
        connection.execute(update(table).values({column: table.c[column] - amount}))


class World:
    """A video whose prompt begins with "fail" fails, and one with "wait" stays in its first step while `is_holding`."""

    def __init__(self, api, monkeypatch):
        self.api, self.storage, self._monkeypatch = api, api.storage, monkeypatch
        self.is_holding, self.held, self.orders = True, [], []
        self.server = Server(api)
        self.server.start()
        self.openai = self.client_of("none")
        self._loop, self._dispatchers = asyncio.new_event_loop(), AsyncExitStack()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()

    def client_of(self, key):
        return OpenAI(base_url=f"{self.server.url}/v1", api_key=key, max_retries=0, http_client=DefaultHttpxClient(**LOOPBACK))

    def run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(60)

    def start_dispatcher(self, **config):
        return self.run(self._dispatchers.enter_async_context(working(self.api.args, Stages(self._act), self._monkeypatch, **config)))

    def stop_dispatchers(self):
        self.run(self._dispatchers.aclose())

    async def _act(self, order, stop):
        self.orders.append(order)
        if order.step != "prompt":
            return
        if order.call.prompt.startswith("fail"):
            raise NumericalError("lower guidance_scale")
        if order.call.prompt.startswith("wait"):
            self.held.append(order.call.prompt)
            while self.is_holding and not stop.is_set():
                await asyncio.sleep(0.01)

    def send(self, lines, client=None, **options):
        client, content = client or self.openai, lines if isinstance(lines, bytes) else "\n".join(lines).encode()
        file = client.files.create(file=("requests.jsonl", content), purpose="batch")
        return client.batches.create(**{"input_file_id": file.id, "endpoint": "/v1/videos", "completion_window": "24h", **options})

    def ended(self, batch, client=None):
        """Return the batch at its end, and the lines of its output and its error file."""
        client = client or self.openai
        until(lambda: client.batches.retrieve(batch.id).status in client_batches.FINAL_STATUSES)
        batch = client.batches.retrieve(batch.id)
        texts = [client.files.content(file).text if file else "" for file in (batch.output_file_id, batch.error_file_id)]
        return batch, *([json.loads(each) for each in text.splitlines()] for text in texts)

    def videos(self, tenant="local"):
        return self.storage.jobs.list(tenant, None, 1000, "asc")[0]

    def close(self):
        self.stop_dispatchers()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self.server.stop()


@pytest.fixture
def database(request):
    is_server = getattr(request, "param", "sqlite") == "postgresql"
    return request.getfixturevalue("postgres").create_database(f"batches_{secrets.token_hex(4)}") if is_server else None


@pytest.fixture
def make_world(tmp_path, monkeypatch, database):
    """Takes fields of ApiArgs."""
    for module in (dispatcher, feeder, client_batches):
        monkeypatch.setattr(module, "POLL_SECONDS", 0.05)
    for name in ("BATCH_PAUSE", "MAX_BATCH_PAUSE"):
        monkeypatch.setattr(pauses, name, 0.05)
    monkeypatch.setattr(known_stages, "_max_batch_calls", lambda place, survey: 100)  # or a video that waits would hold up the others
    add_empty_database(tmp_path / "data")
    worlds = []

    def make(**settings):
        settings.setdefault("retention_hours", 24)
        worlds.append(World(make_api(tmp_path / "data", database=database, rate="100000/second", **settings), monkeypatch))
        return worlds[-1]

    yield make
    for world in worlds:
        world.close()


@pytest.fixture
def world(make_world):
    return make_world()
