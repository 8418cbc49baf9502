"""Manage the output folder of `aiprod batch`: the videos, a table of results, and the state needed to resume.

A batch's input file has one request per row. The output folder has these files besides the videos:

results.csv      the table for the user: each request's video file, or the reason why there is none
.results.jsonl   the journal from which a later run resumes; a result is appended after its video is written
.written.jsonl   the checksum of each file that was written, so that only those files are ever replaced
.pending.json    the batch that was sent to the server; kept until all of its results are downloaded
"""

import csv
import hashlib
import io
import json
import re
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import chain, count
from pathlib import Path

from aiprod.cli.videos.batch_files import WrittenFiles, add_to_journal, read_journal
from aiprod.cli.videos.batch_requests import LEGACY_DIGEST_LENGTH, Row
from aiprod.cli.videos.outputs import FORMATS, SUFFIXES
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import exists
from aiprod_components.files.user_files import write_file

RESULTS_TABLE = "results.csv"
UNSAFE_IN_NAMES = re.compile(r'[\x00-\x1f<>:"/\\|?*\ud800-\udfff]|^[.\s-]')  # characters that are unsafe in a file name
MAX_NAME_LENGTH = 50  # characters of a row's id that its file name keeps
FORMULA = re.compile(r"\s*[=+\-@＝＋－＠]|[\t\r\n]")  # the start of a CSV cell that a spreadsheet would run as a formula


@dataclass(frozen=True)
class PendingBatch:
    """Records a batch that has been sent to the server, and whose results are not all downloaded yet."""

    file_id: str  # the id of the uploaded input file; also the batch's idempotency key
    hours: int  # the time limit of the batch
    digests: dict[str, str]  # each request's hash, by row id
    media_ids: Sequence[str] = ()  # the uploaded files that its requests refer to


@dataclass(frozen=True)
class Outcome:
    """Records the result of one request: its video or its error."""

    id: str  # the row's id
    digest: str  # the request's hash
    file: str = ""  # the video's file name in the folder
    video: str = ""  # the video's id on the server
    seed: int | None = None
    error: str = ""
    warnings: Sequence[str] = ()


class BatchFolder:
    """Reads and writes the output folder, and creates it if needed. `inputs` are the user's input files, which are never overwritten."""

    def __init__(self, path: Path, *, inputs: Iterable[Path] = ()) -> None:
        if path.exists() and not path.is_dir():
            raise InvalidRequestError(f"{path} is a file; name a folder for the videos", field="output")
        path.mkdir(parents=True, exist_ok=True)
        self.path = path
        self._journal = path / ".results.jsonl"
        self._pending = path / ".pending.json"
        recorded = [Outcome(**line) for line in read_journal(self._journal)]
        self._outcomes = {outcome.id: outcome for outcome in recorded}
        # The files that earlier runs have written: the videos in the journal, and the table.
        listed = {outcome.file for outcome in recorded}
        if recorded or exists(self._pending):
            listed.add(RESULTS_TABLE)
        self.files = WrittenFiles(path, earlier_outputs=listed, inputs=inputs)

    def check(self, rows: Iterable[Row]) -> None:
        """Raise InvalidRequestError if writing the table, or a video that is still missing, would overwrite a user's file."""
        pending = self.read_pending()
        sent = pending.digests if pending else {}
        missing = (row for row in rows if not self.has_video(row.id, row.digest) and sent.get(row.id) != row.digest)
        self.files.check([*(video_file_name(row.id, _likely_suffix(row)) for row in missing), RESULTS_TABLE])

    def recognize(self, rows: Sequence[Row]) -> list[Row]:
        """Give each row the id and the digest under which its request was made or sent before."""
        known = {made.id: made.digest for made in self._outcomes.values() if self.has_video(made.id, made.digest)}
        if (pending := self.read_pending()) is not None:
            known |= pending.digests
        inline = {digest for digest in known.values() if len(digest) == LEGACY_DIGEST_LENGTH}
        if inline:
            rows = [_with_known_digest(row, inline) for row in rows]
        return _with_known_ids(rows, known)

    def read_pending(self) -> PendingBatch | None:
        return PendingBatch(**json.loads(self._pending.read_bytes())) if exists(self._pending) else None

    def write_pending(self, pending: PendingBatch) -> None:
        write_file(self._pending, json.dumps(asdict(pending)))

    def forget_pending(self) -> None:
        self._pending.unlink(missing_ok=True)

    def note(self, outcome: Outcome) -> None:
        self._outcomes[outcome.id] = outcome
        add_to_journal(self._journal, asdict(outcome))

    def has_video(self, id: str, digest: str) -> bool:
        """Return whether the video of this very request is here."""
        outcome = self._outcomes.get(id)
        return outcome is not None and outcome.digest == digest and bool(outcome.file) and exists(self.path / outcome.file)

    def outcome_of(self, row: Row) -> Outcome:
        known = self._outcomes.get(row.id)
        if row.error is None and known is not None and known.digest == row.digest:
            return known
        return Outcome(row.id, row.digest, error=row.error or "not made yet")

    def write_table(self, rows: Iterable[Row]) -> Path:
        """Write the table, and return its path."""
        text = io.StringIO()
        # All in quotes, so that no text is split where a spreadsheet expects semicolons.
        table = csv.writer(text, quoting=csv.QUOTE_ALL)
        table.writerow(("id", "prompt", "file", "seed", "video", "error", "warnings"))
        for row in rows:
            made = self.outcome_of(row)
            cells = (row.id, row.prompt, made.file, made.seed, made.video, made.error, " | ".join(made.warnings))
            table.writerow(_as_text(cell) if isinstance(cell, str) else cell for cell in cells)
        # With a byte order mark, without which Excel takes it for another encoding.
        return self.path / self.files.write(RESULTS_TABLE, text.getvalue().encode("utf-8-sig", errors="replace"))


def _likely_suffix(row: Row) -> str:
    """Return how a row's file will end, unless the model has other defaults."""
    output_format = row.body.get("output_format") or ("png" if row.body.get("num_frames") == 1 else "mp4")
    return next((ending for ending in SUFFIXES.values() if FORMATS[ending] == output_format), ".mp4")


def _with_known_digest(row: Row, inline: set[str]) -> Row:
    digest = row.legacy_digest()
    return replace(row, digest=digest) if digest in inline else row


def _with_known_ids(rows: Sequence[Row], known: Mapping[str, str]) -> list[Row]:
    """Give rows that have moved their earlier ids. Equal rows get one each, and new rows unused ones."""

    def stays(row: Row) -> bool:
        return row.has_own_id or row.error is not None or known.get(row.id) == row.digest

    taken = {row.id for row in rows if stays(row) and row.error is None}
    earlier = defaultdict[str, deque[str]](deque)
    for free in sorted(known.keys() - taken):
        earlier[known[free]].append(free)
    ids = {row.id: earlier[row.digest].popleft() for row in rows if not stays(row) and earlier[row.digest]}
    taken.update(ids.values())
    for row in rows:
        if not stays(row) and row.id not in ids:
            names = chain([row.id], (f"{row.id}-{number}" for number in count(2)))
            ids[row.id] = next(name for name in names if name not in taken)
            taken.add(ids[row.id])
    return [row if stays(row) else replace(row, id=ids[row.id]) for row in rows]


def video_file_name(id: str, ending: str) -> str:
    """Return the name of a request's file, which is in the folder whatever its id is, and that of no other id."""
    name = UNSAFE_IN_NAMES.sub("_", id)[:MAX_NAME_LENGTH]
    return name + ("" if name == id else f"-{hashlib.sha256(ascii(id).encode()).hexdigest()[:8]}") + ending


def _as_text(cell: str) -> str:
    """Keep a spreadsheet from computing a text that begins like a formula."""
    return f"'{cell}" if FORMULA.match(cell) else cell
