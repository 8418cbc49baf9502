"""Stream a video while it is generated: read its finished parts from the artifact store, and wait for the next ones.

A stream is a fragmented mp4. The job writes the stream to the store as consecutive files, called parts, and a client's
request reads the parts from there. So no replica waits for a slow client, and no part is read before the client asks for it.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass

from aiprod_components.errors import ConflictError, InvalidRequestError, NotFoundError, UnsatisfiableRangeError
from aiprod_components.media.output.codec_names import media_type_of
from deployments.jobs.records import COMPLETED, LIVE, Job
from deployments.service.content import Content
from deployments.service.file_ranges import FileRange
from deployments.storage.artifacts import ArtifactStore, part_key
from deployments.storage.threads import in_store_thread

HEADER_BYTES = 2048  # max size of a fragmented mp4's header, which is read to find the stream's media type


@dataclass(frozen=True)
class Piece:
    """Holds the bytes that are sent at one time, and their offset in the stream. A part may be sent as several pieces.

    For a large piece, `data` may be empty. `file` then says where in the artifact store the bytes are.
    """

    data: bytes
    offset: int
    media_type: str
    file: FileRange | None = None


class Streams:
    """Reads the streams of jobs. If a job has no parts, its stream is simply the finished video file.

    `content_of` finds a job's finished file. If `must_be_checked` is true, only parts that passed moderation are read.
    """

    def __init__(self, store: ArtifactStore, content_of: Callable[[Job], Awaitable[Content]], *, must_be_checked: bool) -> None:
        self._store = store
        self._content_of = content_of
        self._must_be_checked = must_be_checked

    async def read(
        self, job: Job, changes: AsyncIterator[Job | None], *, offset: int, length: int | None, as_file_ranges: bool = False
    ) -> AsyncGenerator[Piece]:
        """Yield up to `length` bytes of a job's stream, from `offset` on. If `offset` is the stream's end, yield one empty piece.

        `changes` yields the job whenever it changes, or None once it is deleted. If `as_file_ranges` is true, a large piece
        is not read, and only its `file` is set. Raises ConflictError when the job fails or is cancelled.
        """
        if offset < 0:
            raise InvalidRequestError(f"offset must be at least 0, got {offset}", field="offset")
        # `file_start` is the offset in the stream at which the current file starts.
        file_start = 0
        media_type = ""
        async with aclosing(self._files(job, changes)) as files:
            async for key, size, media_type in files:
                # The range of the stream that is both wanted and inside this file.
                at = max(offset, file_start)
                end = file_start + size if length is None else min(file_start + size, offset + length)
                file = FileRange(key, at - file_start, end - file_start)
                if as_file_ranges and file.is_large:
                    yield Piece(b"", at, media_type, file)
                else:
                    async for data in self._store.read(key, start=file.start, end=file.end):
                        yield Piece(data, at, media_type)
                        at += len(data)
                file_start += size
                if length is not None and file_start >= offset + length:
                    return
        if offset > file_start:
            raise UnsatisfiableRangeError(
                f"offset must be from 0 to {file_start}, the stream's size, got {offset}", field="offset", size=file_start
            )
        if offset == file_start:
            yield Piece(b"", offset, media_type)

    async def _files(self, job: Job, changes: AsyncIterator[Job | None]) -> AsyncGenerator[tuple[str, int, str]]:
        """Yield key, size and media type of each file of the stream. A job is completed only when all of its parts are there."""
        number = 0
        media_type = ""
        while job.status in (*LIVE, COMPLETED):
            if job.is_stream_broken:
                raise ConflictError(
                    f"the stream of video {job.id} is broken off, since its beginning was made anew; download its content instead",
                    field="video_id",
                )
            key = part_key(job.id, number, is_checked=self._must_be_checked)
            if job.is_streamed and (stat := await in_store_thread(self._store.stat, key)):
                media_type = media_type or media_type_of(await anext(self._store.read(key, start=0, end=min(stat.size, HEADER_BYTES))))
                yield key, stat.size, media_type
                number += 1
            elif job.status == COMPLETED:
                if not number:
                    content = await self._content_of(job)
                    yield content.key, content.size, content.media_type
                elif number < (job.output or {}).get("parts", 0):  # files are deleted before their job
                    raise NotFoundError(f"video {job.id} was deleted")
                return
            elif (changed := await anext(changes)) is None:
                raise NotFoundError(f"video {job.id} was deleted")
            else:
                job = changed
        reason = "was cancelled" if job.error is None else f"has failed ({job.error['code']}): {job.error['message']}"
        raise ConflictError(f"video {job.id} {reason}", field="video_id")
