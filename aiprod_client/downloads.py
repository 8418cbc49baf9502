"""Download a video's content into memory or a file, and resume if the connection breaks."""

import io
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import IO

import httpx2

from aiprod_client.connection import Connection, Request
from aiprod_client.errors import NoAnswerError
from aiprod_client.files import writing
from aiprod_client.responses import error_of
from aiprod_client.video import Content

Target = str | os.PathLike[str] | IO[bytes]  # a path, or an open binary file


async def download(connection: Connection, request: Request, target: Target | None) -> Content:
    """Download into `target`, or into memory if it is None.

    Raises AiprodClientError if the server refuses, or if the connection breaks too often without any progress.
    """
    with _opened(target) as file:
        # `part` tracks how much of the file has arrived, so that a new request can ask for the rest.
        part = _PartialDownload(file)
        failures = 0
        while True:
            size_before = part.size
            response = None
            try:
                async with connection.open(part.rest_of(request)) as response:
                    if not response.is_error:
                        part.begin(response)
                        async for chunk in connection.chunks(response):
                            await connection.backend.run_blocking(file.write, chunk)
                            part.size += len(chunk)
                        # The bytes are returned only for a download into memory. Otherwise they are in the caller's target.
                        data = file.getvalue() if isinstance(file, io.BytesIO) and target is None else b""
                        return Content(part.media_type, part.size, data)
                    error = error_of(response)
            except NoAnswerError as no_answer:
                response = None  # even if a response had begun: `delay` must see only error responses
                error = no_answer
            failures = 0 if part.size > size_before else failures + 1  # an attempt that brought new bytes resets the count
            delay = connection.retries.delay(failures, response)  # None means: give up
            if delay is None:
                raise error
            await connection.backend.sleep(delay)


@contextmanager
def _opened(target: Target | None) -> Iterator[IO[bytes]]:
    """Open the file or buffer to download into. A path is written atomically, once the download is complete."""
    if target is None:
        yield io.BytesIO()
    elif isinstance(target, str | os.PathLike):
        with writing(Path(target)) as file:
            yield file
    else:
        yield target


class _PartialDownload:
    """The part of a file that has arrived, and the version of the file that it belongs to."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._start = file.tell() if file.seekable() else 0
        self._etag: str | None = None
        self.size = 0
        self.media_type = ""

    def rest_of(self, request: Request) -> Request:
        """Ask for the missing bytes if the file has not changed, otherwise for the whole file."""
        if not self.size or self._etag is None:
            return request
        return replace(request, headers={**request.headers, "range": f"bytes={self.size}-", "if-range": self._etag})

    def begin(self, response: httpx2.Response) -> None:
        """Start over unless the response continues this part."""
        continues = response.status_code == 206 and response.headers.get("content-range", "").startswith(f"bytes {self.size}-")
        if self.size and not continues:
            self._file.seek(self._start)
            self._file.truncate()
            self.size = 0
        etag = response.headers.get("etag", "W/")
        self._etag = None if etag.startswith("W/") else etag  # a weak one does not promise the same bytes
        self.media_type = response.headers.get("content-type", "application/octet-stream")
