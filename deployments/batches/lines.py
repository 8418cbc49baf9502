"""Read the lines of a batch's stored input file, starting at any byte offset, and parse each line's request."""

import io
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from pydantic_core import from_json

from aiprod_components.errors import InvalidRequestError, shown
from deployments.jobs.batches import Batch, DeferredLine
from deployments.service.batch_input import EXAMPLE, IMAGES_ENDPOINT
from deployments.service.parsing.body import Body, check_count, check_marks
from deployments.service.parsing.image_requests import read_images
from deployments.service.parsing.job_options import MAX_USER_LENGTH
from deployments.service.parsing.other_clients import translate
from deployments.storage.artifacts import ArtifactStore, batch_file_key

MAX_CUSTOM_ID_LENGTH = 512  # max characters of a line's `custom_id`
CHUNK_BYTES = 1 << 18  # size of one read from the artifact store
# These two patterns find a line's `custom_id` and its end user, even if the line is not valid JSON. An end user is a
# tenant's own customer, whom a request names in its field `user` or `safety_identifier`.
CUSTOM_ID = re.compile(rb'"custom_id"\s*:\s*("(?:[^"\\]|\\.){1,%d}")' % MAX_CUSTOM_ID_LENGTH)
USER = re.compile(rb"""["'](?:user|safety_identifier)["']\s*:\s*(?:("(?:[^"\\]|\\.)*+")|'([^']*+)')""")
# When an end user's data are erased, that user's lines are overwritten with this text, padded to their old length.
# The text always fits, because any line that names an end user is at least this long.
ERASED_LINE = b'"erased"'
ERASED_MESSAGE = "the line was erased with its end user's data"


@dataclass(frozen=True)
class Line:
    """Holds one line of the input file that is not blank."""

    number: int  # its line number, from 1, counting blank lines too
    end: int  # offset in the file of the first byte after the line
    text: bytes
    start: int = 0  # offset in the file of the line's first byte
    tries: int = 0  # failed attempts to download the media that its request names

    def custom_id(self) -> str | None:
        """Return the line's `custom_id`, or None. If the line is not valid JSON, search its text for the id."""
        found: Any = None
        try:
            found = self._record().get("custom_id")
        except InvalidRequestError:
            if written := CUSTOM_ID.search(self.text):
                with suppress(ValueError):
                    found = from_json(written[1])
        return found if _is_id(found) else None

    def end_user(self) -> str | None:
        """Return the end user that the line names, or None. If the line is invalid, search its text for the name."""
        found: Any = None
        try:
            record = self._record()
            fields = record["body"] if isinstance(record.get("body"), dict) else {}
            translated = translate(Body(fields, is_json=True))  # maps other APIs' field names to ours
            found = translated.fields.get("user", record.get("user"))
        except InvalidRequestError:
            if written := USER.search(self.text):
                with suppress(ValueError):
                    found = from_json(written[1]) if written[1] else written[2].decode()
        return None if found in (None, "") else str(found)[:MAX_USER_LENGTH]

    def body(self, endpoint: str) -> Body:
        """Return the body of the line's job, in a batch for this endpoint. Raises InvalidRequestError."""
        record = self._record()
        check_count(record)
        if not _is_id(custom_id := record.get("custom_id")):
            message = (
                f"custom_id must be a text of 1 to {MAX_CUSTOM_ID_LENGTH} characters, got {shown(custom_id)}; write lines such as {EXAMPLE}"
            )
            raise InvalidRequestError(message, field="custom_id")
        route = {"method": "POST", "url": endpoint}
        for name, only in route.items():
            if record.get(name, only) != only:
                raise InvalidRequestError(f"{name} must be {only}, got {shown(record[name])}", field=name)
        if unknown := sorted(record.keys() - {"custom_id", "body", *route}):
            raise InvalidRequestError(
                f"{shown(unknown[0])} is not a field of a line; put it into body, as in {EXAMPLE}", field=unknown[0][:80]
            )
        if not isinstance(body := record.get("body"), dict):
            raise InvalidRequestError(f"body must be a JSON object, got {shown(body)}; write lines such as {EXAMPLE}", field="body")
        sent = Body(body, is_json=True)
        return _image_body(sent) if endpoint == IMAGES_ENDPOINT else sent

    def _record(self) -> dict[str, Any]:
        if self.text == ERASED_LINE:
            raise InvalidRequestError(ERASED_MESSAGE)
        check_marks(self.text)
        try:
            record = from_json(self.text)
        except ValueError as error:
            way_out = f"save the file as UTF-8, with lines such as {EXAMPLE}"
            raise InvalidRequestError(f"the line is not JSON in UTF-8 ({error}); {way_out}") from error
        if not isinstance(record, dict):
            raise InvalidRequestError(f"the line must be a JSON object, got {shown(record)}; write lines such as {EXAMPLE}")
        return record


def _image_body(sent: Body) -> Body:
    options, bodies = read_images(sent)
    if options.n != 1:
        message = f"n must be 1 in a batch, got {options.n}; write a line for each image"
        raise InvalidRequestError(message, field="n")
    if options.response_format == "url":
        message = "response_format url would expire before a batch is read; leave it out"
        raise InvalidRequestError(message, field="response_format")
    return bodies[0]


def _is_id(value: Any) -> bool:
    return isinstance(value, str) and 1 <= len(value) <= MAX_CUSTOM_ID_LENGTH


def unread_lines(batch: Batch, artifacts: ArtifactStore) -> Iterator[Line]:
    """Yield the lines that a batch has not submitted yet. The file is read lazily. Raises MissingArtifactError."""
    number = batch.read_lines
    end = batch.read_bytes
    parts: list[bytes] = []
    for start in range(batch.read_bytes, batch.input_bytes, CHUNK_BYTES):
        stop = min(start + CHUNK_BYTES, batch.input_bytes)
        for part in io.BytesIO(artifacts.get_range(batch_file_key(batch.input_file), start=start, end=stop)):
            parts.append(part)
            end += len(part)
            if part.endswith(b"\n") or end == batch.input_bytes:
                number += 1
                whole = b"".join(parts)
                parts.clear()
                if text := whole.strip():
                    yield Line(number, end, text, start=end - len(whole))


def read_deferred(batch: Batch, line: DeferredLine, artifacts: ArtifactStore) -> Line:
    """Read a line again. Raises MissingArtifactError."""
    key = batch_file_key(batch.input_file)
    text = artifacts.get_range(key, start=line.start_byte, end=line.end_byte).strip()
    return Line(line.number, line.end_byte, text, start=line.start_byte, tries=line.tries)
