"""Events arrive signed so that OpenAI's client believes them; what does not arrive is tried again, and nobody waits for a slow receiver."""

import asyncio
import base64
import logging
from contextlib import AsyncExitStack

import pytest
from openai import OpenAI
from sqlalchemy import insert, select, update

from deployments.dispatcher import webhooks
from deployments.dispatcher.webhooks import WebhookDeliverer, sign
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import open_database
from deployments.jobs.keys import webhook_secret
from deployments.jobs.outbox import Outbox
from deployments.jobs.tables import outbox as table
from deployments.outgoing import Outgoing, OutgoingPolicy
from tests.support.deployments.listening import saying, serving, silence
from tests.support.deployments.logged import server_messages

PEPPER = b"p" * 32
CLIENT = OpenAI(api_key="none", base_url="http://127.0.0.1:9")
LOCAL = Outgoing(OutgoingPolicy(enabled=True, allow_networks=("127.0.0.0/8",)))


def get_secret(tenant):
    return webhook_secret(PEPPER, tenant)


@pytest.fixture
def database(tmp_path):
    database = open_database(f"sqlite:///{tmp_path / 'jobs.db'}")
    yield database
    database.close()


def announce(database, url, *, id="evt_1", tenant="ann"):
    payload = {"type": "video.completed", "id": id, "data": {"id": "video_1", "prompt": "eine rote Kugel, größer – 球"}}
    row = {"id": id, "tenant": tenant, "url": url, "payload": payload, "created_at": 1.0, "tries": 0, "due_at": 1.0, "error": None}
    with database.write() as connection:
        connection.execute(insert(table), row)


def waiting(database):
    """What is left in the outbox: its tries, whether it is given up, and its last error."""
    with database.read() as connection:
        rows = connection.execute(select(table.c.id, table.c.tries, table.c.due_at, table.c.error)).all()
    return {row.id: (row.tries, row.due_at is None, row.error) for row in rows}


def make_due(database):
    with database.write() as connection:
        connection.execute(update(table).where(table.c.due_at.is_not(None)).values(due_at=Clock() - 1))


def delivered(database, reply, *, outgoing=LOCAL, rounds=1):
    """The one receiver of one event, after so many rounds."""

    async def run():
        async with serving(reply) as server:
            announce(database, f"http://127.0.0.1:{server.port}/hook")
            deliverer = WebhookDeliverer(Outbox(database), outgoing, get_secret)
            for _ in range(rounds):
                make_due(database)
                await deliverer.deliver_due()
                await deliverer.settle()
            return server

    return asyncio.run(run())


def test_each_tenant_has_one_secret():
    secret = get_secret("ann")
    assert secret.startswith("whsec_") and len(base64.b64decode(secret.removeprefix("whsec_"))) == 32
    assert secret == get_secret("ann")
    assert len({secret, get_secret("ben"), get_secret(""), webhook_secret(b"q" * 32, "ann")}) == 4


def test_a_signature_equals_the_standards_example():
    secret, payload = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", b'{"test": 2432232314}'
    headers = sign(payload, id="msg_p5jXN8AQM9LWM0D4loKWxJek", timestamp=1614265330, secret=secret)
    assert headers == {
        "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "webhook-timestamp": "1614265330",
        "webhook-signature": "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
    }


@pytest.mark.parametrize("status", ["200 OK", "202 Accepted", "204 No Content"])
def test_an_event_arrives_signed_and_is_forgotten(database, status):
    server = delivered(database, saying(status=status))
    CLIENT.webhooks.verify_signature(server.bodies[0], server.headers(), secret=get_secret("ann"))
    assert server.heads[0].startswith("POST /hook HTTP/1.1\r\n")
    assert server.headers()["webhook-id"] == "evt_1"
    assert server.headers()["content-type"] == "application/json"
    assert "größer – 球".encode() in server.bodies[0]
    assert waiting(database) == {}


@pytest.mark.parametrize("status", ["500 Broken", "429 Slow Down", "404 Not Here", "300 Choose", "302 Elsewhere"])
def test_a_refused_event_is_tried_again(database, status):
    delivered(database, saying(status=status))
    assert waiting(database) == {"evt_1": (1, False, f"answered {status[:3]}")}


def test_a_second_try_has_the_same_id_and_a_new_time(database):
    async def run():
        statuses = iter(["500 Broken", "200 OK"])

        async def reply(writer):
            await saying(status=next(statuses))(writer)

        async with serving(reply) as server:
            announce(database, f"http://127.0.0.1:{server.port}/")
            deliverer = WebhookDeliverer(Outbox(database), LOCAL, get_secret)
            for pause in (1.05, 0):  # the time is in whole seconds
                make_due(database)
                await deliverer.deliver_due()
                await deliverer.settle()
                await asyncio.sleep(pause)
            assert await deliverer.deliver_due() == 0
            return server.headers(0), server.headers(1)

    first, second = asyncio.run(run())
    assert waiting(database) == {}
    assert first["webhook-id"] == second["webhook-id"]
    assert int(first["webhook-timestamp"]) < int(second["webhook-timestamp"])


def test_a_receiver_gets_the_pause_that_it_asks_for(database):
    delivered(database, saying(status="429 Slow Down", headers="retry-after: 7200\r\n"))
    with database.read() as connection:
        assert 3600 < connection.scalar(select(table.c.due_at - Clock())) <= 7200


def test_a_receiver_that_is_gone_is_not_asked_again(database):
    delivered(database, saying(status="410 Gone"))
    assert waiting(database) == {"evt_1": (1, True, "answered 410")}


@pytest.mark.parametrize(
    "answer", ["500 Broken", *(f"302 Found\r\nlocation: {url}" for url in ("mailto:x@y", "https:foo", "https://xn--/"))]
)
def test_an_event_is_given_up_after_its_last_try(answer, database, monkeypatch):
    monkeypatch.setattr(webhooks, "MAX_TRIES", 3)
    assert len(delivered(database, saying(status=answer), rounds=5).heads) == 3
    assert waiting(database) == {"evt_1": (3, True, f"answered {answer[:3]}")}


def test_an_unexpected_error_counts_as_a_try_and_is_logged(database, monkeypatch, caplog):
    monkeypatch.setattr(webhooks, "MAX_TRIES", 3)

    class Broken(Outgoing):
        async def post(self, *_, **__):
            raise RuntimeError("/srv/secret")

    delivered(database, silence, outgoing=Broken(OutgoingPolicy(enabled=True)), rounds=5)
    assert waiting(database) == {"evt_1": (3, True, "could not be posted (RuntimeError); the server's log says why")}
    assert server_messages(caplog) == ["webhook evt_1 could not be posted"] * 3 and "/srv/secret" in caplog.text


def test_an_event_is_not_sent_to_a_private_address(database):
    server = delivered(database, saying(), outgoing=Outgoing(OutgoingPolicy(enabled=True)))
    assert server.heads == []
    ((tries, given_up, error),) = waiting(database).values()
    assert (tries, given_up) == (1, False)
    assert "no public address" in error


def test_a_slow_receiver_delays_no_other(database, monkeypatch):
    monkeypatch.setattr(webhooks, "TIMEOUT_SECONDS", 1.5)

    async def run():
        async with AsyncExitStack() as stack:
            slow, quick = [await stack.enter_async_context(serving(reply)) for reply in (silence, saying())]
            for number in range(8):
                announce(database, f"http://127.0.0.1:{slow.port}/", id=f"slow_{number}", tenant="ben")
            deliverer = WebhookDeliverer(Outbox(database), LOCAL, get_secret)
            assert await deliverer.deliver_due() == 8
            announce(database, f"http://127.0.0.1:{quick.port}/")
            assert await deliverer.deliver_due() == 1
            while not quick.heads:
                await asyncio.sleep(0.01)
            assert {(tries, error) for event, (tries, _, error) in waiting(database).items() if event != "evt_1"} == {(1, None)}
            await deliverer.settle()
            assert len(slow.heads) == 8

    asyncio.run(run())
    assert waiting(database) == {f"slow_{number}": (1, False, "did not answer within 1.5 s") for number in range(8)}


def test_deliveries_at_once_are_limited(database, monkeypatch):
    monkeypatch.setattr(webhooks, "MAX_CONCURRENT", 3)
    monkeypatch.setattr(webhooks, "TIMEOUT_SECONDS", 0.5)

    async def run():
        async with serving(silence) as server:
            for number in range(5):
                announce(database, f"http://127.0.0.1:{server.port}/", id=f"evt_{number}")
            deliverer = WebhookDeliverer(Outbox(database), LOCAL, get_secret)
            begun = [await deliverer.deliver_due(), await deliverer.deliver_due()]
            await deliverer.settle()
            begun.append(await deliverer.deliver_due())
            await deliverer.settle()
            return begun

    assert asyncio.run(run()) == [3, 0, 2]


def test_two_deliverers_do_not_deliver_the_same_event(database):
    async def run():
        async with serving(saying()) as server:
            for number in range(20):
                announce(database, f"http://127.0.0.1:{server.port}/", id=f"evt_{number}")
            pair = [WebhookDeliverer(Outbox(database), LOCAL, get_secret) for _ in range(2)]
            await asyncio.gather(*(one.deliver_due() for one in pair))
            await asyncio.gather(*(one.settle() for one in pair))
            return len(server.heads)

    assert asyncio.run(run()) == 20
    assert waiting(database) == {}


def test_deliveries_go_on_after_the_database_was_away(database, monkeypatch, caplog):
    """Neither when what is due is read, nor when a delivery is noted: it is tried again when its lease has ended."""
    outbox = Outbox(database)

    def away(*_):
        raise OSError("disk I/O error")

    async def run():
        async with serving(saying()) as server:
            announce(database, f"http://127.0.0.1:{server.port}/")
            deliverer, begun = WebhookDeliverer(outbox, LOCAL, get_secret), []
            for broken in ("claim_deliveries", "delivered", None):
                with monkeypatch.context() as patch:
                    if broken is not None:
                        patch.setattr(outbox, broken, away)
                    make_due(database)
                    begun.append(await deliverer.deliver_due())
                    await deliverer.settle()
            return begun

    assert asyncio.run(run()) == [0, 1, 1]
    assert waiting(database) == {}
    reading, writing = server_messages(caplog, level=logging.ERROR)
    assert "cannot be read" in reading and "could not be written" in writing
