"""Send and receive the messages between the sandbox's parent and child processes.

The sandbox is a child process without rights that decodes uploads. A message has three parts:

1. the length of the header, in 4 bytes;
2. the header, as JSON;
3. a payload of raw bytes, such as pixels. The receiver knows its size from the header, or from what it has asked for.

A malicious upload could take over the child. So the parent never unpickles what a child sends, and allocates memory
only for as much data as it has asked for.
"""

import json
from collections.abc import Mapping
from io import BufferedIOBase
from typing import Any

MAX_HEADER = 65_536  # bytes
MAX_ERROR = 2000  # max characters of an error message, parts of which may come from the uploaded file


def send(pipe: BufferedIOBase, header: Mapping[str, Any], payload: bytes | memoryview = b"") -> None:
    text = json.dumps(header).encode()
    pipe.write(len(text).to_bytes(4))
    pipe.write(text)
    pipe.write(payload)


def receive(pipe: BufferedIOBase) -> dict[str, Any] | None:
    """Return the next message's header, or None at the end of the pipe. The caller reads the payload.

    Raises ValueError if the header is malformed or too long.
    """
    if not (length := pipe.read(4)):
        return None
    size = int.from_bytes(length)
    if size > MAX_HEADER:
        raise ValueError(f"header has {size} bytes, at most {MAX_HEADER} are allowed")
    text = pipe.read(size)
    try:
        header = json.loads(text)
    except RecursionError as error:
        raise ValueError("header is nested too deeply") from error
    if not isinstance(header, dict):
        raise ValueError("header is not a JSON object")
    return header
