"""a folder, or a table in JSON, JSON lines or CSV -> one row for each clip: its file, caption, reference video and mask"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.fingerprint import walk
from aiprod_components.text_files import read_records, read_text, same_name

# What people call the columns of such tables; other columns are theirs.
COLUMNS: dict[str, tuple[str, ...]] = {
    "video": ("video", "file", "file_name", "video_path", "media_path", "path", "media", "clip"),
    "caption": ("caption", "text", "prompt", "description"),
    "reference": ("reference", "reference_path", "reference_video", "control", "control_path"),
    "mask": ("mask", "mask_path", "mask_video"),
}
CAPTION_ENDINGS = (".txt", ".caption")
# Files beside clips that are none, and are not counted as such.
TEXT_ENDINGS = (*CAPTION_ENDINGS, ".json", ".jsonl", ".csv", ".tsv", ".yaml", ".yml", ".md")
BESIDE = ("reference", "mask")  # subfolders whose files belong to the clip of the same name


@dataclass(frozen=True)
class Row:
    """A clip as it was given. `name` is how messages call it. Without a caption, `caption` is empty.

    `fault` says why the row cannot be used, and `notes` what is unusual about its captions.
    """

    name: str
    video: Path
    caption: str = ""
    reference: Path | None = None
    mask: Path | None = None
    other_captions: tuple[str, ...] = ()
    fault: str = ""
    notes: tuple[str, ...] = ()

    @property
    def captions(self) -> tuple[str, ...]:
        """All captions; each step draws one of them."""
        return (self.caption, *self.other_captions) if self.caption else ()


def read_rows(source: Path) -> list[Row]:
    """List the clips of a folder or a table. Raises InvalidRequestError when there are none, or the table cannot be read."""
    if not source.exists():
        raise InvalidRequestError(f"{source} does not exist; name a folder of clips, or a table in JSON, JSON lines or CSV", field="data")
    rows = list(_in_folder(source) if source.is_dir() else _in_table(source))
    if not rows:
        raise InvalidRequestError(f"{source} has no clips; put mp4, mov or webm files there, each with its caption in a .txt", field="data")
    return rows


def _in_folder(folder: Path) -> Iterator[Row]:
    for file in sorted(walk(folder)):
        place = file.relative_to(folder)
        if file.suffix.lower() in TEXT_ENDINGS:
            continue
        if place.parts[0] in BESIDE and len(place.parts) > 1:
            continue
        beside = {kind: _namesake(folder / kind, place) for kind in BESIDE}
        yield Row(place.as_posix(), file, _caption_beside(file), **beside)


def _caption_beside(video: Path) -> str:
    """Return the text beside a video: in NAME.txt or NAME.mp4.txt, or with the ending .caption."""
    places = (place for ending in CAPTION_ENDINGS for place in (video.with_suffix(ending), video.with_name(video.name + ending)))
    return next((_on_one_line(read_text(place)) for place in places if place.is_file()), "")


def _namesake(folder: Path, place: Path) -> Path | None:
    """Return the file at the same place in another folder, whatever its ending is."""
    return next((file for file in sorted((folder / place.parent).glob("*")) if file.stem == place.stem), None)


def _in_table(table: Path) -> Iterator[Row]:
    records = read_records(table)
    if len(records) == 1 and all(Path(str(name)).suffix for name in records[0][1]):
        records = [(1, {"video": video, "caption": caption}) for video, caption in records[0][1].items()]  # {"a.mp4": "a caption"}
    for line, record in records:
        found = {kind: record.get(_column(record, kind) or "") for kind in COLUMNS}
        if not isinstance(video := found["video"], str) or not video.strip():
            names = ", ".join(map(str, record))
            raise InvalidRequestError(f"{table}: line {line} names no video; add it as `video`, beside {names}", field="data")
        paths = {kind: _path(table.parent, found[kind]) for kind in BESIDE}
        file = _path(table.parent, video) or table
        yield Row(video, file, _on_one_line(str(found["caption"] or "")) or _caption_beside(file), **paths)


def _column(record: Mapping[str, Any], kind: str) -> str | None:
    """Return the name that a record has for a column."""
    return next((name for known in COLUMNS[kind] for name in record if same_name(known, str(name))), None)


def _path(folder: Path, written: object) -> Path | None:
    """Return the file that a table names, by its own folder. Spreadsheets on Windows separate folders by backslashes."""
    if not written:
        return None
    place = folder / Path(str(written).strip()).expanduser()
    return place if place.exists() else folder / str(written).strip().replace("\\", "/")


def _on_one_line(text: str) -> str:
    return re.sub(r"\s+", " ", text).strip()
