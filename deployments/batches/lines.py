"""an uploaded file -> the same in UTF-8 with \\n, counted -> its lines from any place on -> the body of each line's request"""

import io
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import IO, Any

from pydantic_core import from_json

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.text_files import MARKS
from deployments.jobs.batches import Batch
from deployments.service.reading.body import MAX_BYTES, Body, check_count, check_marks
from deployments.storage.artifacts import ArtifactStore, batch_file_key

ENDPOINT = "/v1/videos"
MOST_LINES, MOST_BYTES = 50_000, 200_000_000  # of a file, as with OpenAI
MOST_BLANK = 4 * MOST_LINES
LONGEST_ID = 512
CHUNK_BYTES = 1 << 18
ROUTE = {"method": "POST", "url": ENDPOINT}
EXAMPLE = '{"custom_id": "ball", "method": "POST", "url": "/v1/videos", "body": {"prompt": "a red ball"}}'
CUSTOM_ID = re.compile(rb'"custom_id"\s*:\s*("(?:[^"\\]|\\.){1,%d}")' % LONGEST_ID)


def copy_lines(source: IO[bytes], target: IO[bytes]) -> int:
    """Copy a text in UTF-8 with \\n and without byte order marks, and return how many of its lines are not blank.

    Raises InvalidRequestError as soon as it meets a limit. Bytes that are not UTF-8 stay, so that their line fails alone.
    """
    head = source.read(4)
    encoding = next((name for mark, name in MARKS.items() if head.startswith(mark)), "utf-8")
    source.seek(0)
    text = io.TextIOWrapper(source, encoding, errors="surrogateescape" if encoding.startswith("utf-8") else "replace")  # pyright: ignore
    number = count = 0
    while line := text.readline(MAX_BYTES + 1):
        data = line.lstrip("\ufeff").encode(errors="surrogateescape")
        number, count = number + 1, count + bool(data.strip())
        if len(line) > MAX_BYTES or len(data) > MAX_BYTES:
            raise InvalidRequestError(f"file: line {number} has more than {MAX_BYTES} bytes; send smaller media", field="file")
        if count > MOST_LINES:
            raise InvalidRequestError(f"file has more than {MOST_LINES} requests; split it into several batches", field="file")
        if number - count > MOST_BLANK:
            raise InvalidRequestError(f"file has more than {MOST_BLANK} blank lines; leave them out", field="file")
        target.write(data)
    if not count:
        raise InvalidRequestError(f"file has no requests; write one on each line, such as {EXAMPLE}", field="file")
    return count


@dataclass(frozen=True)
class Line:
    """A line that is not blank. `number` counts all lines from 1, and `end` is the byte after it."""

    number: int
    end: int
    text: bytes

    def custom_id(self) -> str | None:
        """Return the line's `custom_id`, if possible also where the line is not JSON."""
        found: Any = None
        try:
            found = self._record().get("custom_id")
        except InvalidRequestError:
            if written := CUSTOM_ID.search(self.text):
                with suppress(ValueError):
                    found = from_json(written[1])
        return found if _is_id(found) else None

    def body(self) -> Body:
        """Return the body of the line's request. Raises InvalidRequestError."""
        record = self._record()
        check_count(record)
        if not _is_id(custom_id := record.get("custom_id")):
            message = f"custom_id must be a text of 1 to {LONGEST_ID} characters, got {shown(custom_id)}; write lines such as {EXAMPLE}"
            raise InvalidRequestError(message, field="custom_id")
        for name, only in ROUTE.items():
            if record.get(name, only) != only:
                raise InvalidRequestError(f"{name} must be {only}, got {shown(record[name])}", field=name)
        if unknown := sorted(record.keys() - {"custom_id", "body", *ROUTE}):
            raise InvalidRequestError(
                f"{shown(unknown[0])} is not a field of a line; put it into body, as in {EXAMPLE}", field=unknown[0][:80]
            )
        if not isinstance(body := record.get("body"), dict):
            raise InvalidRequestError(f"body must be a JSON object, got {shown(body)}; write lines such as {EXAMPLE}", field="body")
        return Body(body, is_json=True)

    def _record(self) -> dict[str, Any]:
        check_marks(self.text)
        try:
            record = from_json(self.text)
        except ValueError as error:
            raise InvalidRequestError(f"the line is not JSON in UTF-8 ({error}); write lines such as {EXAMPLE}") from error
        if not isinstance(record, dict):
            raise InvalidRequestError(f"the line must be a JSON object, got {shown(record)}; write lines such as {EXAMPLE}")
        return record


def _is_id(value: Any) -> bool:
    return isinstance(value, str) and 1 <= len(value) <= LONGEST_ID


def unread_lines(batch: Batch, artifacts: ArtifactStore) -> Iterator[Line]:
    """Yield the lines that a batch has not taken, reading as little as that needs. Raises MissingArtifactError."""
    number, end, parts = batch.read_lines, batch.read_bytes, list[bytes]()
    for start in range(batch.read_bytes, batch.input_bytes, CHUNK_BYTES):
        stop = min(start + CHUNK_BYTES, batch.input_bytes)
        for part in io.BytesIO(artifacts.get_range(batch_file_key(batch.input_file), start=start, end=stop)):
            parts.append(part)
            end += len(part)
            if part.endswith(b"\n") or end == batch.input_bytes:
                number, text, parts = number + 1, b"".join(parts).strip(), []
                if text:
                    yield Line(number, end, text)
