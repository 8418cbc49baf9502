"""Test that server-sent events are parsed correctly wherever their bytes are split."""

import httpx2
import pytest

from aiprod_client import AiprodClientError, PreviewEvent, VideoEvent
from aiprod_client.backends import BlockingBackend, run_each
from aiprod_client.connection import Connection
from aiprod_client.responses import event_of
from aiprod_client.retries import NO_DEADLINE, NO_RETRIES

SENT = (
    b": a comment\r\n\r\n"
    b'event: video\r\ndata: {"id": "video_1",\r\ndata: "status": "queued", "prompt": "\xc3\xa9t\xc3\xa9"}\r\n\r\n'
    b'event:video\rdata:{"id": "video_2", "status": "queued"}\r\r'
    b"event: news\ndata: of tomorrow\n\n"
    b"data: of no kind\n\n"
    b"event: video\n\n"
    b"retry: 100\nid: 7\n"
    b'event: preview\ndata: {"image": "data:image/png;base64,QUJD"}\n\n'
    b'event: video\ndata: {"id": "unfinished"'
)


def seen(*chunks: bytes) -> list[str | PreviewEvent]:
    async def body():
        for chunk in chunks:
            yield chunk

    connection = Connection(BlockingBackend, "http://127.0.0.1", api_key="", timeout=1, retries=NO_RETRIES)
    request = httpx2.Request("GET", connection.server)
    answer = httpx2.Response(200, headers={"content-type": "text/event-stream"}, content=body(), request=request)
    events = [event_of(sent.event, sent.data) for sent in run_each(connection.events(answer, deadline=NO_DEADLINE))]
    return [f"{event.job.id} {event.job.prompt}" if isinstance(event, VideoEvent) else event for event in events if event]


EXPECTED = ["video_1 été", "video_2 None", PreviewEvent(b"ABC", "image/png")]


def test_events_are_read_whatever_ends_their_lines() -> None:
    assert seen(SENT) == EXPECTED


@pytest.mark.parametrize("size", [1, 2, 3, 7, 64])
def test_it_does_not_matter_where_the_bytes_are_cut(size: int) -> None:
    assert seen(*(SENT[start : start + size] for start in range(0, len(SENT), size))) == EXPECTED


def test_an_event_may_have_megabytes() -> None:
    (preview,) = seen(b'event: preview\ndata: {"image": "data:image/png;base64,' + b"QUJD" * 500_000 + b'"}\n\n')
    assert preview == PreviewEvent(b"ABC" * 500_000, "image/png")


@pytest.mark.parametrize(
    "event",
    [
        b"event: video\ndata: []\n\n",
        b"event: video\ndata: 3\n\n",
        b"event: preview\ndata: {}\n\n",
        b'event: preview\ndata: {"image": 3}\n\n',
        b'event: preview\ndata: {"image": "data:image/png;base64,?"}\n\n',
    ],
)
def test_an_event_that_says_nothing_is_refused(event: bytes) -> None:
    with pytest.raises(AiprodClientError) as raised:
        seen(event)
    assert raised.value.code == "not_aiprod"
