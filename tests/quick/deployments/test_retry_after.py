"""Other servers' answers say whether a later try can pass, and when."""

import asyncio
import socket

import pytest

from aiprod_components.errors import InvalidRequestError
from aiprod_components.retry_after import MAX_RETRY_AFTER_SECONDS, read_retry_after
from deployments.failures import is_transient, requested_pause
from deployments.outgoing import Outgoing
from tests.support.deployments.listening import LOCAL, fetched, saying, serving, silence

pytestmark = pytest.mark.usefixtures("stay_here")

HEADERS = {
    "60": 60,
    " 1.5 ": 1.5,
    "Sun, 06 Nov 1994 08:02:00 GMT": 120,
    "Sunday, 06-Nov-94 08:02:00 GMT": 120,
    "Sun Nov  6 08:02:00 1994": 120,
    "Sun, 06 Nov 1994 07:00:00 GMT": 0,
    "1e999": MAX_RETRY_AFTER_SECONDS,
    **dict.fromkeys(("", "soon", "-5", "nan"), 0),
}


def test_retry_after_is_seconds_or_a_date_on_the_senders_clock():
    sent = {"date": "Sun, 06 Nov 1994 08:00:00 GMT"}
    assert {value: read_retry_after({**sent, "retry-after": value}) for value in HEADERS} == HEADERS
    assert read_retry_after({"retry-after": "Fri, 31 Dec 9999 00:00:00 GMT"}) == MAX_RETRY_AFTER_SECONDS


async def hang_up(writer):
    pass


@pytest.mark.parametrize(
    ("reply", "passes", "pause"),
    [
        (saying(status="429 Slow Down", headers="Retry-After: 60\r\n"), True, 60),
        (saying(status="502 Bad Gateway"), True, 0),
        (silence, True, 0),
        (hang_up, True, 0),
        (saying(status="403 Forbidden"), False, 0),
        (saying(status="302 Found", headers="location: http://[::1\r\n"), False, 0),
    ],
)
def test_a_failed_fetch_says_whether_it_can_pass(reply, passes, pause):
    async def fetch():
        policy = LOCAL.model_copy(update={"timeout_s": 0.05 if reply is silence else 60})
        async with serving(reply) as server:
            await Outgoing(policy).fetch(f"http://127.0.0.1:{server.port}/", field="image_url", max_bytes=10)

    with pytest.raises(InvalidRequestError) as raised:
        asyncio.run(fetch())
    assert (is_transient(raised.value), requested_pause(raised.value)) == (passes, pause)


@pytest.mark.parametrize(("number", "passes"), [(socket.EAI_AGAIN, True), (socket.EAI_NONAME, False)])
def test_an_absent_name_server_can_pass_and_an_unknown_name_cannot(number, passes):
    def resolver(host, port):
        raise socket.gaierror(number, "no address")

    with pytest.raises(InvalidRequestError) as raised:
        fetched("https://pictures.test/a.png", resolver=resolver)
    assert is_transient(raised.value) == passes
