"""Erase the data of certain end users (a tenant's own customers) from the tenant's batches. All other lines stay as they are.

A batch has an input file with one request per line, and output and error files with one result per line.
An erased request is overwritten by a placeholder of the same length, so the byte offsets of a running batch stay valid.
An erased result is replaced by an error, in the database and in the output and error files.
"""

import json
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from tempfile import TemporaryFile
from typing import IO

from deployments.batches.lines import CHUNK_BYTES, ERASED_LINE, ERASED_MESSAGE, Line
from deployments.batches.results import request_id_of
from deployments.jobs.batches import Result
from deployments.jobs.files import BATCH_INPUT_PURPOSE, BATCH_OUTPUT_PURPOSE
from deployments.jobs.personal_data import BatchFiles, TenantRecords
from deployments.storage.artifacts import batch_file_key
from deployments.storage.stores import Storage

FILE_ID = re.compile(rb"file-[0-9a-f]{32}")

LineNumbers = dict[str, set[int]]  # line numbers, by the id of a file or batch


@dataclass
class FoundLines:
    """Lists the lines to erase, and what those lines refer to."""

    requests: LineNumbers = field(default_factory=dict[str, set[int]])  # lines of input files, by file id
    results: LineNumbers = field(default_factory=dict[str, set[int]])  # lines of output and error files, by file id
    rows: LineNumbers = field(default_factory=dict[str, set[int]])  # lines whose results are in the database, by batch id
    users: set[str] = field(default_factory=set[str])  # the end users for whom a request was found
    media: set[str] = field(default_factory=set[str])  # ids of the uploaded files that the found requests use
    media_of_other_requests: set[str] = field(default_factory=set[str])  # the same for the requests that stay

    def count(self) -> int:
        """Count requests and results."""
        return sum(len(numbers) for kind in (self.requests, self.results, self.rows) for numbers in kind.values())


class LineEraser:
    """Finds and erases lines, by reading all of a tenant's files of requests and results."""

    def __init__(self, storage: Storage, tenant: str) -> None:
        self._storage = storage
        self._records = TenantRecords(storage.database, tenant)  # queries for what the tenant has left in the database

    def find(self, users: Collection[str], job_ids: Collection[str]) -> FoundLines:
        """Find the requests of these end users, and the results of those requests.

        Also find the results of the jobs `job_ids`, which are erased too.
        """
        found = FoundLines()
        files = self._records.read_files()
        # The line numbers of these users' requests, by input file. `_find_requests` also adds them to `found`.
        lines_by_input_file = {file.id: self._find_requests(file.id, users, found) for file in files if file.purpose == BATCH_INPUT_PURPOSE}
        # The same numbers, by the batch's output file and error file. Each result names the line number of its request.
        lines_by_result_file: LineNumbers = {}
        for batch in self._records.read_batches():
            numbers = lines_by_input_file.get(batch.input_file, set())
            lines_by_result_file |= dict.fromkeys(filter(None, (batch.output_file, batch.error_file)), numbers)
            if batch.has_lines and (rows := self._find_rows(batch, numbers, job_ids)):
                found.rows[batch.id] = rows
        for file in files:
            if file.purpose == BATCH_OUTPUT_PURPOSE and (
                results := self._find_results(file.id, lines_by_result_file.get(file.id, ()), job_ids)
            ):
                found.results[file.id] = results
        return found

    def erase_requests(self, found: FoundLines) -> None:
        for file_id, numbers in found.requests.items():
            self._rewrite(file_id, numbers, _blank_request)
            self._storage.batches.read_anew(file_id)

    def erase_results(self, found: FoundLines) -> None:
        for batch_id, numbers in found.rows.items():
            self._storage.batches.replace_results(batch_id, [_erased_result(batch_id, number) for number in numbers])
        for file_id, numbers in found.results.items():
            self._records.resize_file(file_id, self._rewrite(file_id, numbers, _blank_result))

    def _find_requests(self, file_id: str, users: Collection[str], found: FoundLines) -> set[int]:
        """Add a file's requests to `found`. Return their numbers, with those that an interrupted erasure has overwritten."""
        overwritten: set[int] = set()
        with self._opened(file_id) as content:
            for number, text in enumerate(content, 1):
                if text.strip() == ERASED_LINE:
                    overwritten.add(number)
                    continue
                media = {named.decode() for named in FILE_ID.findall(text)}
                user = Line(number, 0, text.strip()).end_user()
                if user is None or user not in users:
                    found.media_of_other_requests |= media
                    continue
                found.requests.setdefault(file_id, set()).add(number)
                found.users.add(user)
                found.media |= media
        return overwritten | found.requests.get(file_id, set())

    def _find_rows(self, batch: BatchFiles, numbers: Collection[int], job_ids: Collection[str]) -> set[int]:
        return {
            number
            for number, job, result in self._storage.batches.taken_lines(batch.id)
            if (number in numbers or job in job_ids) and not (result and _is_erased(result))
        }

    def _find_results(self, file_id: str, numbers: Collection[int], job_ids: Collection[str]) -> set[int]:
        """Return line numbers in a file of results. `numbers` are those of the requests in their own file."""
        with self._opened(file_id) as content:
            return {
                place
                for place, result in enumerate(map(json.loads, content), 1)
                if (result["line"] in numbers or _job_of(result) in job_ids) and not _is_erased(result)
            }

    def _rewrite(self, file_id: str, numbers: Collection[int], blank: Callable[[bytes], bytes]) -> int:
        """Replace some lines of a file, and return its new size."""
        with self._opened(file_id) as content, TemporaryFile() as changed:
            changed.writelines(blank(text) if number in numbers else text for number, text in enumerate(content, 1))
            if size := changed.tell():  # else its tenant has just deleted it
                changed.seek(0)
                self._storage.artifacts.put(batch_file_key(file_id), changed)
            return size

    @contextmanager
    def _opened(self, file_id: str) -> Iterator[IO[bytes]]:
        """Yield a copy of a file, which may be too large for memory. A lost file is empty."""
        artifacts = self._storage.artifacts
        key = batch_file_key(file_id)
        size = 0 if (stat := artifacts.stat(key)) is None else stat.size
        piece = 32 * CHUNK_BYTES
        with TemporaryFile() as copy:
            for start in range(0, size, piece):
                copy.write(artifacts.get_range(key, start=start, end=min(start + piece, size)))
            copy.seek(0)
            yield copy


def _job_of(result: Result) -> str | None:
    """Return the id of the video or the image in a result."""
    body = {} if result["response"] is None else result["response"]["body"]
    return (body["data"][0] if "data" in body else body).get("id")


def _is_erased(result: Result) -> bool:
    return result["error"] is not None and result["error"]["message"] == ERASED_MESSAGE


def _blank_request(text: bytes) -> bytes:
    content = text.removesuffix(b"\n")
    return ERASED_LINE.ljust(len(content)) + text[len(content) :]


def _blank_result(text: bytes) -> bytes:
    result: Result = json.loads(text)
    return json.dumps(_erased(result["id"], result["line"])).encode() + b"\n"


def _erased_result(batch_id: str, number: int) -> Result:
    return _erased(request_id_of(batch_id, number), number)


def _erased(request_id: str, number: int) -> Result:
    """Return a result without the line's `custom_id`, which may name its end user."""
    error = {"code": "erased", "message": ERASED_MESSAGE}
    return {"id": request_id, "custom_id": None, "line": number, "response": None, "error": error}
