"""Stream a response while a job runs: its events, or the bytes of its video."""

import base64
import json
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress

from fastapi.responses import StreamingResponse
from fastapi.sse import format_sse_event
from starlette.types import Send

from aiprod_components.errors import AiprodError
from deployments.api.heartbeats import with_heartbeats
from deployments.service.file_ranges import FILE_RANGE_KEY
from deployments.service.links import linked_video
from deployments.service.streams import Piece
from deployments.service.videos import Event, VideoEvent


class StreamResponse(StreamingResponse):
    """Streams a video's bytes, piece by piece.

    `first` is the first piece, which the caller has already read to learn the media type. `rest` yields the other pieces.
    If reading a piece fails, the response is left unterminated, so that every client notices that the video is cut off.
    """

    def __init__(self, first: Piece, rest: AsyncGenerator[Piece]) -> None:
        # The body is empty here, because `stream_response` sends it. `x-accel-buffering` tells nginx not to buffer the stream.
        super().__init__((), media_type=first.media_type, headers={"cache-control": "no-store", "x-accel-buffering": "no"})
        self._first = first
        self._rest = rest

    async def stream_response(self, send: Send) -> None:
        async with aclosing(self._rest) as rest:
            await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
            piece: Piece | None = self._first
            while piece is not None:
                # A large piece may point into a file instead of holding bytes. Our layer in Serve's proxy (`api/front/`)
                # then reads those bytes and sends them.
                file_range = {} if piece.file is None else {FILE_RANGE_KEY: piece.file}
                await send({"type": "http.response.body", "body": piece.data, "more_body": True, **file_range})
                try:
                    piece = await anext(rest, None)
                except AiprodError:  # too late to send the error; the client gets it when it retries
                    return
        await send({"type": "http.response.body", "body": b"", "more_body": False})


async def event_stream(
    first: Event,
    events: AsyncGenerator[Event],
    *,
    is_linked: bool,
) -> AsyncIterator[bytes]:
    """Yield `first` and then `events` as server-sent events. While no event comes, yield SSE comments as heartbeats.

    `is_linked` says that the client is authorized by a signed link. Such a client sees fewer fields of the video.
    FastAPI's EventSourceResponse has heartbeats too. It is not used, because under Ray Serve it can raise when a client hangs up.
    """
    async with aclosing(events), aclosing(with_heartbeats(events)) as rest:
        yield _format_event(first, is_linked=is_linked)
        with suppress(AiprodError):  # too late to send the error; the client gets it when it retries
            async for event in rest:
                yield _format_event(event, is_linked=is_linked)


def _format_event(event: Event | None, *, is_linked: bool) -> bytes:
    if event is None:
        return format_sse_event(comment="still here")
    return format_sse_event(event=event.kind, data_str=_as_json(event, is_linked=is_linked))


def _as_json(event: Event, *, is_linked: bool) -> str:
    if isinstance(event, VideoEvent):
        return json.dumps(linked_video(event.data) if is_linked else event.data, ensure_ascii=False)
    image = base64.b64encode(event.data).decode()
    return json.dumps({"image": f"data:{event.media_type};base64,{image}"})
