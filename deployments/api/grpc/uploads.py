"""Receive a file that a gRPC client streams in pieces, because it is too large for one message."""

import asyncio
from collections.abc import AsyncIterator
from typing import IO

from aiprod_client.video_pb2 import UploadMediaRequest
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.readers.video_probe import MAX_BYTES
from deployments.service.upload_budget import IDLE_TIMEOUT_SECONDS, ChargeBytes


async def receive_media(pieces: AsyncIterator[UploadMediaRequest], file: IO[bytes], charge: ChargeBytes) -> UploadMediaRequest:
    """Write the streamed pieces into `file`, and return the first piece, which states the file's size and other properties.

    `charge` is called with that size, and counts it against the limit on the uploads that this process holds at a time.

    Raises InvalidRequestError if the size is out of range, or differs from the number of bytes received.
    Serve ends a broken stream without an error, so comparing the two numbers is the only way to detect the break.
    """
    first = await _next_piece(pieces) or UploadMediaRequest()
    if not 1 <= first.size <= MAX_BYTES:
        message = f"size must be 1 to {MAX_BYTES} bytes, got {first.size}"
        raise InvalidRequestError(f"{message}; state that of the whole file in the first message", field="size")
    charge(first.size)
    received = 0
    piece = first
    while piece is not None:
        data = piece.data
        received += len(data)
        if received > first.size:
            break
        await asyncio.to_thread(file.write, data)
        piece = await _next_piece(pieces)
    if received != first.size:
        raise InvalidRequestError(f"size is {first.size}, but {received} bytes have come; send the file again", field="size")
    return first


async def _next_piece(pieces: AsyncIterator[UploadMediaRequest]) -> UploadMediaRequest | None:
    try:
        async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
            return await anext(pieces, None)
    except TimeoutError as error:
        message = f"no data has come for {IDLE_TIMEOUT_SECONDS:g} s; send the file again"
        raise InvalidRequestError(message, field="data") from error
