"""a folder, a table or a list of clips -> one row for each clip: its file, captions, reference video and mask

A row that cannot be read is returned with its fault, so that it costs no other.
"""

import ast
import os
import re
import unicodedata
import warnings
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from math import isnan
from pathlib import Path

from aiprod_components.code_pages import NOT_UTF8, from_code_page, guess_code_page, was_read_as
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.generated import is_generated
from aiprod_components.text_files import Record, find_column, read_old_text, read_table
from aiprod_components.training.data.files import MEDIA_ENDINGS, Folders, is_sheet, list_files, readable

# What people call the columns of such tables; other columns are theirs.
COLUMNS: dict[str, tuple[str, ...]] = {
    "video": ("video", "file", "file_name", "video_path", "media_path", "path", "media", "clip", "file_path", "image", "image_path"),
    "caption": ("caption", "text", "prompt", "description", "captions", "prompts"),
    "reference": ("reference", "reference_path", "reference_video", "control", "control_path"),
    "mask": ("mask", "mask_path", "mask_video"),
}
NUMBERED_CAPTION = re.compile(r"(caption|prompt|text)[ _.-]?\d+", re.IGNORECASE)
CAPTION_ENDINGS = (".txt", ".caption")
TABLE_ENDINGS = (".csv", ".tsv", ".jsonl", ".json")
# Files beside clips that are none, and are not counted as such: texts, and what trainers cache.
OTHER_ENDINGS = (*CAPTION_ENDINGS, *TABLE_ENDINGS, ".yaml", ".yml", ".toml", ".md", ".html", ".log", ".safetensors", ".npz", ".pt")
TABLES = ("metadata", "captions", "dataset")  # names of the tables that describe the folder which they are in
VIDEO_LISTS, PROMPT_LISTS = ("videos.txt", "images.txt"), ("prompts.txt", "prompt.txt")  # with a line for each clip
BESIDE = ("reference", "mask")  # subfolders whose files belong to the clip of the same name
GENERATED = "was made by `aiprod generate`; to train on it, give it a .txt, or name this file to `aiprod data caption`"
# Colours of a terminal, control characters, and halves of emoji.
UNPRINTED = re.compile(r"\x1b\[[\d;]*m|[\x00-\x08\x0e-\x1b\x7f-\x84\x86-\x9f\ud800-\udfff]")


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
    """List the clips of a folder, a table or a list. Raises InvalidRequestError when there are none, or the table cannot be read."""
    if not source.exists():
        raise InvalidRequestError(f"{source} does not exist; name a folder of clips, or a table in JSON, JSON lines or CSV", field="data")
    folders = Folders()
    if source.is_dir():
        rows, way_out = list(_in_folder(source, folders)), "put mp4, mov or webm files there, each with its caption in a .txt"
    elif source.suffix.lower() in MEDIA_ENDINGS:
        return _with_captions_beside([Row(readable(source.name), source)], folders)
    else:
        rows = _with_captions_beside(list(_in_table(source, folders)), folders)
        way_out = "it only names its columns, so add a row for each clip"
    if not rows:
        raise InvalidRequestError(f"{source} has no clips; {way_out}", field="data")
    return rows


def plain_caption(text: str) -> str:
    """Return a caption on one line, with its accents as one character each."""
    return unicodedata.normalize("NFC", " ".join(UNPRINTED.sub("", text).split()))


def _in_folder(folder: Path, folders: Folders) -> Iterator[Row]:
    """Yield a row for each file, with what the folder's own tables say of it, and then the rows of these tables that have no file here."""
    files = sorted(list_files(folder), key=lambda file: file.parts)
    tables = [file for file in files if _describes_its_folder(file)]
    listed = dict[str, list[Row]]()
    for row in (row for table in tables for row in _in_own_table(table, folders)):
        listed.setdefault(os.path.realpath(row.video), []).append(row)
    no_clips = {os.path.realpath(file) for rows in listed.values() for row in rows for file in (row.reference, row.mask) if file}
    others = [file for file in files if file.suffix.lower() in TABLE_ENDINGS and file.parent == folder and file not in tables]
    clips = [row for file in files if (row := _as_clip(file, folder, folders)) is not None]
    # A folder of nothing but generated videos is meant to be trained on.
    has_footage = any(
        row.video.suffix.lower() in MEDIA_ENDINGS and not is_generated(row.video) and not is_sheet(row.video) for row in clips
    )
    for own in _with_captions_beside(clips, folders):
        real = os.path.realpath(own.video) if listed or no_clips else ""
        if real in listed:
            yield from _joined(own, listed.pop(real))
        elif own.caption or own.fault:
            yield own
        elif real not in no_clips and not is_sheet(own.video):
            is_stray = has_footage and is_generated(own.video)
            yield replace(own, fault=GENERATED) if is_stray else replace(own, notes=tuple(_where_else(tables, others)))
    yield from (row for rows in listed.values() for row in rows)


def _as_clip(file: Path, folder: Path, folders: Folders) -> Row | None:
    """Return a file of a folder with its reference and mask. None: it is no clip."""
    place = file.relative_to(folder)
    if file.suffix.lower() in OTHER_ENDINGS or (place.parts[0] in BESIDE and len(place.parts) > 1):
        return None
    reference, mask = (_namesake(folder / kind / place.parent, place.stem, folders) for kind in BESIDE)
    return Row(readable(place.as_posix()), file, reference=reference, mask=mask)


def _describes_its_folder(file: Path) -> bool:
    if file.name.lower() in VIDEO_LISTS:
        return _is_list(file)  # and not the caption of videos.mp4
    return file.stem.lower() in TABLES and file.suffix.lower() in TABLE_ENDINGS


def _in_own_table(table: Path, folders: Folders) -> list[Row]:
    """Return the rows of a table that nobody has named. Its faults are rows too, since the clips may not need it."""
    try:
        return list(_in_table(table, folders))
    except InvalidRequestError as error:
        return [Row(readable(table.name), table, fault=_without_path(error, table))]


def _joined(own: Row, listed: Sequence[Row]) -> Iterator[Row]:
    """Yield a clip as its folder and its table have it together. A caption beside the clip goes before those of the table."""
    rows = [
        replace(row, name=own.name, video=own.video, reference=row.reference or own.reference, mask=row.mask or own.mask) for row in listed
    ]
    if not own.caption:
        yield from (row if row.caption or row.fault else replace(row, fault=own.fault) for row in rows)
        return
    differs = any(row.caption not in ("", own.caption) for row in rows)
    notes = (*own.notes, "has the caption beside it, and not that of the table") if differs else own.notes
    yield replace(own, reference=rows[0].reference, mask=rows[0].mask, notes=notes)


def _where_else(tables: Sequence[Path], others: Sequence[Path]) -> Iterator[str]:
    """Say where the caption of a clip that has none may be missing, or may stand."""
    if tables:
        yield f"{readable(tables[0].name)} has no row for it that can be read"
    elif others:
        yield f"if {readable(others[0].name)} has the captions, name that file in place of the folder"


def _with_captions_beside(rows: Sequence[Row], folders: Folders) -> list[Row]:
    """Give the rows without a caption the text beside their video. One code page is guessed for all these texts."""
    found = [_text_beside(row, folders) for row in rows]
    code_page = guess_code_page(written for _, _, written in found)

    def with_caption(row: Row, name: str, written: str) -> Row:
        if (meant := from_code_page(written, code_page)) is None:
            return replace(row, fault=f"its caption {name} {NOT_UTF8}")
        notes = () if meant == written else (f"its caption {name} {was_read_as(code_page)}",)
        return replace(row, caption=plain_caption(meant), notes=notes) if written else row

    return [with_caption(*each) for each in found]


def _text_beside(row: Row, folders: Folders) -> tuple[Row, str, str]:
    """Return the row, and the name and text of the first filled one of NAME.mp4.txt, NAME.txt, and these with the ending .caption."""
    names = (name + ending for ending in CAPTION_ENDINGS for name in (row.video.name, row.video.stem))
    for file in () if row.caption or row.fault else filter(None, (folders.find(row.video.parent, name) for name in names)):
        try:
            if (written := read_old_text(file)).strip():
                return row, readable(file.name), written
        except InvalidRequestError as error:
            return replace(row, fault=f"its caption {readable(file.name)} {_without_path(error, file)}"), "", ""
    return row, "", ""


def _without_path(error: InvalidRequestError, file: Path) -> str:
    return readable(error.message.removeprefix(str(file)).lstrip(": "))


def _namesake(folder: Path, stem: str, folders: Folders) -> Path | None:
    """Return the video or picture of this name in a folder, whatever its ending is."""
    return next((file for file in folders.namesakes(folder, stem) if file.suffix.lower() not in OTHER_ENDINGS), None)


def _in_table(table: Path, folders: Folders) -> Iterator[Row]:
    if table.name.lower() in PROMPT_LISTS:
        table = next(filter(None, (folders.find(table.parent, name) for name in VIDEO_LISTS)), table)
    records = _in_lists(table, folders) if _is_list(table) else read_table(table, columns=tuple(COLUMNS.values()))
    return (_row_of(record, table, folders) for record in records)


def _is_list(file: Path) -> bool:
    """Return whether a file begins with nothing but names of clips."""
    with suppress(InvalidRequestError):
        names = [name.lower() for _, name in _names_in(file)[:2]]
        return bool(names) and all(name.endswith(MEDIA_ENDINGS) for name in names)
    return False


def _names_in(videos: Path) -> list[tuple[int, str]]:
    lines = enumerate((line.strip().strip('"') for line in read_old_text(videos).split("\n")), 1)
    return [(number, name) for number, name in lines if name and not name.startswith("# ")]


def _in_lists(videos: Path, folders: Folders) -> Iterator[Record]:
    """Yield the clips of a list, each with the line of prompts.txt that stands where its own does."""
    names = _names_in(videos)
    prompts = next(filter(None, (folders.find(videos.parent, name) for name in PROMPT_LISTS)), None)
    lines = [""] * len(names) if prompts is None else read_old_text(prompts).rstrip().split("\n")
    if len(filled := [line for line in lines if line.strip()]) == len(names):
        lines = filled
    if prompts is not None and len(lines) != len(names):
        message = f"{videos} names {len(names)} clips, and {prompts.name} has {len(filled)} captions; give each clip one line in both"
        raise InvalidRequestError(message, field="data")
    code_page = guess_code_page([*lines, *(name for _, name in names)])
    for (number, name), written in zip(names, lines, strict=True):
        meant = from_code_page(written, code_page)
        about = f"has a caption in {prompts.name if prompts else ''} that"
        fault, note = f"{about} {NOT_UTF8}" if meant is None else "", "" if meant == written else f"{about} {was_read_as(code_page)}"
        yield Record(number, {"video": from_code_page(name, code_page) or name, "caption": meant}, fault, note)


def _row_of(record: Record, table: Path, folders: Folders) -> Row:
    found = {kind: record.fields[name] for kind, known in COLUMNS.items() if (name := find_column(record.fields, known)) is not None}
    place, video = f"{readable(table.name)}: line {record.line}", found.get("video")
    if isinstance(video, bool) or not isinstance(video, str | int) or not (video := _as_name(video)):
        fault = record.fault or f"names no video; add it as `video`, beside {', '.join(record.fields) or 'its caption'}"
        return Row(place, table, fault=fault)
    row = Row(plain_caption(readable(video)), _path(table.parent, video, folders))
    if record.fault:
        return replace(row, fault=f"{place} {record.fault}")
    written = [found.get("caption"), *(value for name, value in record.fields.items() if NUMBERED_CAPTION.fullmatch(name))]
    texts = [text for value in written for text in _texts_in(value)]
    if wrong := [text for text in texts if not isinstance(text, str)]:
        return replace(row, fault=f"{place} has the caption {shown(wrong[0])}; write a text, or a list of texts")
    first, *others = dict.fromkeys(filter(None, (plain_caption(str(text)) for text in texts))) or [""]
    names = (_as_name(found.get(kind) or "") for kind in BESIDE)
    reference, mask = (_path(table.parent, name, folders) if name else None for name in names)
    notes = (f"{readable(table.name)} {record.note}",) if record.note else ()
    return Row(row.name, row.video, first, reference, mask, tuple(others), notes=notes)


def _as_name(cell: object) -> str:
    """Return a cell without what no file's name can have, such as the zeros that a crash leaves at the end of a table."""
    return re.sub(r"[\0\ud800-\udc7f\udd00-\udfff]", "", str(cell)).strip()


def _texts_in(value: object) -> list[object]:
    """Return the captions in a cell. pandas writes a list into CSV as Python prints it, and an empty cell into JSON as NaN."""
    if isinstance(value, str) and re.fullmatch(r"""\[\s*['"].*['"],?\s*\]""", value, re.DOTALL):
        with suppress(ValueError, SyntaxError, TypeError), warnings.catch_warnings(action="ignore"):
            value = ast.literal_eval(value)
    cells: list[object] = value if isinstance(value, list) else [value]
    return [
        str(cell) if type(cell) in (int, float) else cell
        for cell in cells
        if cell is not None and not (isinstance(cell, float) and isnan(cell))
    ]


def _path(folder: Path, written: str, folders: Folders) -> Path:
    """Return the file that a table names, by its own folder; its ending may be missing. Windows separates folders by backslashes."""
    place = folder / os.path.expanduser(written)  # noqa: PTH111 - Path.expanduser raises for a name such as ~a.mp4
    if folders.find(place.parent, place.name) is None:
        path = Path(written.replace("\\", "/"))
        place = folders.follow(folder, path.parent) / path.name
    return folders.find(place.parent, place.name) or _namesake(place.parent, place.name, folders) or place
