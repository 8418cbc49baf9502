"""Decode untrusted uploads in the sandbox's child process. The parent's side is `client.py`.

The child reads tasks from stdin, and writes their answers to stdout in order. A task is a file and the name of a
"reader", the method that decodes the file.

The child first imports everything, then drops its privileges and reports that it is ready. Only then does it read uploads.
"""

import os
from collections.abc import Callable, Iterator
from typing import Any

from aiprod_components.errors import InvalidMediaError, UndecodableError
from aiprod_components.media.readers.image_decoder import load_heic
from aiprod_components.media.sandbox.confinement import confine
from aiprod_components.media.sandbox.image_tasks import ImageReaders, SandboxMessage, Upload
from aiprod_components.media.sandbox.messages import MAX_ERROR, receive, send


def serve(*, cpu_seconds: int, memory_bytes: int, only_images: bool = False, has_heic: bool = False) -> None:
    """Run all tasks, then exit the process at once, because a confined interpreter cannot shut down normally.

    `only_images` avoids loading FFmpeg. `has_heic` loads the HEIC decoder, and allows the threads that it needs.
    """
    readers = ImageReaders() if only_images else _all_readers()
    if has_heic:
        load_heic()
    source, sink = os.fdopen(0, "rb"), os.fdopen(1, "wb")
    confine(cpu_seconds=cpu_seconds, memory_bytes=memory_bytes, threads=has_heic)
    send(sink, {"ready": True})
    sink.flush()
    os.close(2)  # nobody reads stderr from here on: a file with many warnings would fill the pipe and block
    tasks = []
    while (header := receive(source)) is not None:
        tasks.append((header, source.read(header["bytes"])))
    for header, data in tasks:
        answers = _answers(getattr(readers, header["kind"]), Upload(data, header["field"]), header["arguments"])
        # A trial runs a reader on a known intact file, to check that the reader works. The parent then needs no decoded
        # data, only the last answer, which tells whether the reader failed.
        for answer, payload in [_outcome(answers)] if header["is_trial"] else answers:
            send(sink, answer, payload)
        sink.flush()
    os._exit(0)


def _all_readers() -> ImageReaders:
    from aiprod_components.media.sandbox.video_tasks import Readers  # loads FFmpeg, which takes most of the child's start

    return Readers()


def _answers(read: Callable[..., Iterator[SandboxMessage]], upload: Upload, arguments: dict[str, Any]) -> Iterator[SandboxMessage]:
    """Yield a reader's answers. If the reader raises an error, yield an answer that describes the error."""
    try:
        yield from read(upload, **arguments)
    except InvalidMediaError as error:
        texts = {"error": error.problem[:MAX_ERROR], "predicate": error.predicate[:MAX_ERROR], "hint": error.hint}
        yield {**texts, "is_undecodable": isinstance(error, UndecodableError)}, b""
    except MemoryError:
        yield {"out_of_memory": True}, b""
    except Exception as error:  # noqa: BLE001 - stderr is closed, so every error must be sent to the parent
        yield {"crash": _describe(error)[:MAX_ERROR]}, b""


def _outcome(answers: Iterator[SandboxMessage]) -> SandboxMessage:
    """Return the last answer, without its payload."""
    *_, last = (header for header, _ in answers)
    return last, b""


def _describe(error: Exception) -> str:
    """Return an error's type, place and message, without reading a source file."""
    place = ""
    entry = error.__traceback__
    while entry is not None:  # the module `traceback` would lengthen every child's start
        place = f"{entry.tb_frame.f_code.co_filename.rpartition('/')[2]}, line {entry.tb_lineno}"
        entry = entry.tb_next
    return f"{type(error).__name__} in {place}: {error}"
