"""a video's id -> the bytes of its stream as they are made; a connection that breaks is continued at the byte where it was"""

from collections.abc import AsyncGenerator

from aiprod_client import routes
from aiprod_client.connection import Connection
from aiprod_client.errors import NoAnswerError, error_of_job
from aiprod_client.responses import error_of, read_video
from aiprod_client.video import VideoJob


async def play(connection: Connection, video: str | VideoJob, *, offset: int) -> AsyncGenerator[bytes, None]:
    """Ask for the next bytes until an answer has none. Raises the job's error, or AiprodClientError when repeating does not help."""
    failures = 0
    while True:
        before, answer = offset, None
        try:
            async with connection.open(routes.stream(video, offset=offset)) as answer:
                if not answer.is_error:
                    async for chunk in connection.chunks(answer):
                        offset += len(chunk)
                        yield chunk
                    if offset == before:
                        return
                    failures = 0
                    continue
                error = error_of(answer)
        except NoAnswerError as lost:
            answer, error = None, lost
        if error.code in ("timeout", "conflict"):
            job = read_video(await connection.send(routes.retrieve(video)))
            if (ended := error_of_job(job)) is not None:
                raise ended
            if not job.is_final:  # a stream is silent while its next chunk is made
                continue
        failures = 0 if offset > before else failures + 1
        if (delay := connection.retries.delay(failures, answer)) is None:
            raise error
        await connection.backend.sleep(delay)
