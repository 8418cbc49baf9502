"""Copy a batch's uploaded file of requests, converting it to UTF-8 with Unix line ends, and count its lines."""

import io
from collections.abc import Iterator
from typing import IO

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.text_files import SAVE_AS_UTF8, marked_encoding
from deployments.service.parsing.body import MAX_BYTES

# The routes that the requests of a batch may use.
ENDPOINT = "/v1/videos"
IMAGES_ENDPOINT = "/v1/images/generations"
# The limits of a file, the same as OpenAI's.
MAX_LINES = 50_000
MAX_FILE_BYTES = 200_000_000
MAX_BLANK_LINES = 4 * MAX_LINES  # max blank lines in a file; this limit is our own
EXAMPLE = '{"custom_id": "ball", "method": "POST", "url": "/v1/videos", "body": {"prompt": "a red ball"}}'


def copy_lines(source: IO[bytes], target: IO[bytes]) -> int:
    """Copy a text file as UTF-8, with \\n line ends and without byte order marks. Return the number of lines that are not blank.

    Raises InvalidRequestError as soon as a limit is exceeded. Invalid UTF-8 is copied unchanged, so that only its line fails later.
    """
    count = 0
    for number, line in enumerate(_read_lines(source), 1):
        data = line.lstrip("\ufeff").encode(errors="surrogateescape")
        count += bool(data.strip())
        if len(line) > MAX_BYTES or len(data) > MAX_BYTES:  # a line has the same limit as the body of a single request
            raise InvalidRequestError(f"file: line {number} has more than {MAX_BYTES} bytes; send smaller media", field="file")
        if count > MAX_LINES:
            raise InvalidRequestError(f"file has more than {MAX_LINES} requests; split it into several batches", field="file")
        if number - count > MAX_BLANK_LINES:
            raise InvalidRequestError(f"file has more than {MAX_BLANK_LINES} blank lines; leave them out", field="file")
        target.write(data)
    if not count:
        raise InvalidRequestError(f"file has no requests; write one on each line, such as {EXAMPLE}", field="file")
    return count


def _read_lines(source: IO[bytes]) -> Iterator[str]:
    encoding = marked_encoding(source.read(4)) or "utf-8"
    source.seek(0)
    text = io.TextIOWrapper(source, encoding, errors="surrogateescape" if encoding == "utf-8" else "strict")  # pyright: ignore
    try:
        while line := text.readline(MAX_BYTES + 1):
            yield line
    except UnicodeDecodeError as error:
        message = f"file is not in {encoding.upper()}, which its byte-order mark names; {SAVE_AS_UTF8}"
        raise InvalidRequestError(message, field="file") from error
