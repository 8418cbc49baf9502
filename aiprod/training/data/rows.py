"""Read a dataset (a folder, a table or a list of files) as rows: one per clip, with its captions, reference video and mask.

A row that cannot be read is returned with its error, so that the other rows are not lost.
"""

import os
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from aiprod.training.data.cells import is_missing, parse_captions, parse_file_name
from aiprod.training.data.files import MEDIA_ENDINGS, FileFinder, is_sheet, is_side_file, list_files, printable_name
from aiprod.training.data.layout import (
    CAPTION_ENDINGS,
    CAPTION_FOLDERS,
    COMPANIONS,
    CONFIG_ENDINGS,
    HELD_OUT_REASON,
    NON_CLIP_ENDINGS,
    REGULARIZATION_REASON,
    TABLE_ENDINGS,
    UNSUPPORTED_TABLE_ENDINGS,
    Companion,
    find_companions,
    find_excluded_files,
    find_files,
    find_namesake,
    find_namesake_folders,
)
from aiprod.training.data.parts import PART_COLUMNS
from aiprod.training.data.translations import TRANSLATIONS_ENDING, read_translations
from aiprod_components.errors import EncodingError, InvalidRequestError, shown
from aiprod_components.files.generated import is_generated
from aiprod_components.files.presence import exists, is_dir
from aiprod_components.files.tables import read_table
from aiprod_components.files.tables.records import Record, Table, find_column
from aiprod_components.files.text_files import read_user_text

# A dataset's table may name its columns in many ways. These are the accepted names for each field of a `Row`.
# Unknown columns are ignored.
COLUMNS: dict[str, tuple[str, ...]] = {
    "video": (
        *("video", "file", "file_name", "video_path", "media_path", "path", "media", "clip", "file_path", "video_file_name"),
        *("image", "image_path", "image_file_name"),
    ),
    "caption": ("caption", "text", "prompt", "description", "captions", "prompts", "cap"),
    "reference": ("reference", "reference_path", "reference_video", "control", "control_path", "control_video", "control_file_name"),
    "mask": ("mask", "mask_path", "mask_video", "mask_file_name"),
}
# The accepted column names for the fields whose cells are file names: three from above, and `first_frame`.
# A column such as `image` fits both `video` and `first_frame`. It names the clip itself only if no better `video` column exists.
FILE_COLUMNS = {
    **{kind: COLUMNS[kind] for kind in ("video", "reference", "mask")},
    "first_frame": ("first_frame", "input_image", "reference_image", "image", "image_path", "image_file_name"),
}
SEVERAL_PARTS = re.compile(r"[\])]\s*,\s*[\[(]")  # matches the "], [" between time ranges, in a cell such as "[0, 5], [9, 12]"
MAX_SHOWN_COLUMNS = 12  # max number of ignored columns that a message to the user lists
# Columns of further captions, such as caption_2.
NUMBERED_CAPTION = re.compile(r"(caption|prompt|text)[ _.-]?\d+", re.IGNORECASE)
TABLE_STEMS = ("metadata", "captions", "dataset")  # a table with one of these file names lists the clips of its folder
TEXT_TABLES = tuple(f"{name}.txt" for name in TABLE_STEMS)  # the .txt files that may be tables
VIDEO_LISTS = ("videos.txt", "images.txt")  # text files with one clip's file name per line
PROMPT_LISTS = ("prompts.txt", "prompt.txt")  # text files with one clip's caption per line
# The subfolders "reference" and "mask". A file in them belongs to the clip that has the same name.
COMPANION_FOLDERS = tuple(kind.name for kind in COMPANIONS)
# The reason for leaving out a generated video without a caption. In messages it follows the clip's name.
GENERATED_REASON = "was made by `aiprod generate`; to train on it, give it a .txt, or name this file to `aiprod data caption`"
# The beginning of an entry in `Row.notes`, for a clip whose translated captions cannot be used.
UNTRANSLATED_NOTE = "its translations are left out"
# The reasons for leaving a clip out that are not the user's mistake.
INTENDED_REASONS = {GENERATED_REASON, HELD_OUT_REASON, REGULARIZATION_REASON}
# Characters that are removed from captions: terminal colour codes, control characters, and lone surrogates.
UNPRINTABLE = re.compile(r"\x1b\[[\d;]*m|[\x00-\x08\x0e-\x1b\x7f-\x84\x86-\x9f\ud800-\udfff]")


@dataclass(frozen=True)
class Row:
    """Describes a clip as the dataset lists it, before its video is decoded."""

    name: str  # the clip's name in messages
    video: Path
    caption: str = ""  # empty if the clip has none
    reference: Path | None = None  # the input video for an in-context LoRA
    mask: Path | None = None
    other_captions: tuple[str, ...] = ()
    error: str = ""  # why the row cannot be used, or empty
    notes: tuple[str, ...] = ()  # what is unusual about the captions
    first_frame: Path | None = None  # an image that the table lists as this clip's first frame, and so is not a clip itself
    languages: tuple[str, ...] = ()  # the languages of the translations in `other_captions`
    part: tuple[tuple[str, str], ...] = ()  # (column, cell) pairs that may select a time range or a crop; see `parts.py`
    needs_encoding: bool = False  # `error` is about a text file that cannot be decoded

    @property
    def captions(self) -> tuple[str, ...]:
        """All captions; each step draws one of them."""
        return (self.caption, *self.other_captions) if self.caption else ()


def read_rows(source: Path, *, encoding: str | None = None) -> list[Row]:
    """List the clips of a folder, a table or a list. Raises InvalidRequestError when there are none, or the table cannot be read.

    `encoding` is that of the captions and tables which are not UTF-8.
    """
    if not exists(source):
        raise InvalidRequestError(f"{source} does not exist; name a folder of clips, or a table in JSON, JSON lines or CSV", field="data")
    if source.suffix.lower() in CONFIG_ENDINGS and source.is_file():
        raise InvalidRequestError(f"{source} is a config, and lists no clips; name the folder or the table of your clips", field="data")
    folders = FileFinder(encoding)
    if is_dir(source):
        rows = list(_in_folder(source, folders))
        root = source
        way_out = "put mp4, mov or webm files there, each with its caption in a .txt"
    else:
        rows = [Row(printable_name(source.name), source)] if source.suffix.lower() in MEDIA_ENDINGS else _in_table(source, folders)
        rows = _with_captions_beside(rows, folders)
        root = source.parent
        way_out = "it only names its columns, so add a row for each clip"
    rows = [_with_translations(row, folders) for row in _with_other_captions(rows, root, folders)]
    for kind in COMPANIONS:
        rows = _with_companions(rows, kind, root, folders)
    if not rows:
        raise InvalidRequestError(f"{source} has no clips; {way_out}", field="data")
    aside = find_excluded_files((row.video for row in rows), root) if is_dir(source) else {}
    return [replace(row, error=aside[row.video]) if row.video in aside else row for row in rows]


def check_text_encoding(rows: Sequence[Row], *, recorded: Sequence[Mapping[str, Any]] = ()) -> None:
    """Raise EncodingError if a caption or a table cannot be decoded, unless the run's `recorded` clips leave that clip out."""
    left_out = {line["video"] for line in recorded if line.get("reason") is not None}
    if failed := [row for row in rows if row.needs_encoding and row.name not in left_out]:
        more = f" and {len(failed) - 1} more" if failed[1:] else ""
        raise EncodingError(f"{failed[0].name}{more}: {failed[0].error}", field="encoding")


def normalize_caption(text: str) -> str:
    """Return a caption on one line, with its accents as one character each."""
    return unicodedata.normalize("NFC", " ".join(UNPRINTABLE.sub("", text).split()))


def _in_folder(folder: Path, folders: FileFinder) -> Iterator[Row]:
    """Yield a row for each file, with what the folder's own tables say of it, and then the rows of these tables that have no file here."""
    files = sorted(list_files(folder), key=lambda file: file.parts)
    tables = [file for file in files if _describes_its_folder(file, folders)]
    first_frames = {table for table in tables if _lists_first_frames(table, folders)}
    tables = [table for table in tables if table not in first_frames]
    listed = dict[str, list[Row]]()
    for row in (row for table in tables for row in _in_own_table(table, folders)):
        listed.setdefault(os.path.realpath(row.video), []).append(row)
    named = (file for rows in listed.values() for row in rows for file in (row.reference, row.mask, row.first_frame))
    no_clips = {os.path.realpath(file) for file in named if file}
    no_clips |= {os.path.realpath(row.video) for table in first_frames for row in _in_own_table(table, folders)}
    lost = {rows[0].video.name: rows[0].name for real, rows in listed.items() if not os.path.lexists(real)}
    others = [file for file in files if file.parent == folder and _may_be_table(file, folders)]
    clips = [row for file in files if (row := _as_clip(file, folder, folders)) is not None]
    # A folder of nothing but generated videos is meant to be trained on.
    has_footage = any(
        row.video.suffix.lower() in MEDIA_ENDINGS and not is_generated(row.video) and not is_sheet(row.video) for row in clips
    )
    for own in _with_captions_beside(clips, folders):
        real = os.path.realpath(own.video) if listed or no_clips else ""
        if real in listed:
            yield from _joined(own, listed.pop(real))
        elif own.caption or own.error:
            yield own
        elif real not in no_clips and not is_sheet(own.video):
            is_stray = has_footage and is_generated(own.video)
            yield (
                replace(own, error=GENERATED_REASON)
                if is_stray
                else replace(own, notes=tuple(_where_else(lost.get(own.video.name), tables, others)))
            )
    yield from (row for rows in listed.values() for row in rows)


def _as_clip(file: Path, folder: Path, folders: FileFinder) -> Row | None:
    """Return a file of a folder with its reference and mask. None: it is no clip."""
    place = file.relative_to(folder)
    if file.suffix.lower() in NON_CLIP_ENDINGS or (place.parts[0] in COMPANION_FOLDERS and len(place.parts) > 1):
        return None
    if is_side_file(file, has_namesake=any(each.suffix.lower() in MEDIA_ENDINGS for each in folders.namesakes(file.parent, file.stem))):
        return None
    reference, mask = (find_namesake(folder / kind / place.parent, place.stem, folders) for kind in COMPANION_FOLDERS)
    return Row(printable_name(place.as_posix()), file, reference=reference, mask=mask)


def _with_companions(rows: Sequence[Row], kind: Companion, root: Path, folders: FileFinder) -> list[Row]:
    """Give the clips the masks or references that other trainers' layouts have for them, and drop the rows of these files."""
    found = find_companions(kind, [row.video for row in rows], {row.video for row in rows if row.caption}, root, folders)
    taken = {file for files in found.values() for file in files}
    of_kind = {file.parent for clip, files in found.items() for file in files if file.parent != clip.parent}

    def completed(row: Row) -> Row:
        if not row.caption and (row.video.parent in of_kind or row.video.stem.lower().endswith(kind.onetrainer_suffix)):
            way_out = "name it after its clip, or give it a caption to train on it"
            return replace(row, error=row.error or f"is a {kind.name} without a clip; {way_out}")
        if getattr(row, kind.name) is None and row.video in found:
            row = replace(row, **{kind.name: found[row.video][0]})
        if (file := getattr(row, kind.name)) in taken and file.is_dir():
            return replace(
                row, error=row.error or f"its {kind.name} {printable_name(file)} is a folder; replace it by a video of its frames"
            )
        return row

    return [completed(row) for row in rows if row.video not in taken and (row.caption or row.video.parent not in taken)]


def _lists_first_frames(table: Path, folders: FileFinder) -> bool:
    """Return whether a table is CogVideoX's images.txt, which has an image for each line of videos.txt and prompts.txt."""
    has_prompts = any(folders.find(table.parent, name) for name in PROMPT_LISTS)
    videos = folders.find(table.parent, "videos.txt") if has_prompts and table.name.lower() == "images.txt" else None
    return videos is not None and _is_list(videos, folders) and len(_names_in(videos, folders)) == len(_names_in(table, folders))


def _may_be_table(file: Path, folders: FileFinder) -> bool:
    """Return whether a file is named like a table, and not after a clip."""
    if file.suffix.lower() not in (*TABLE_ENDINGS, *UNSUPPORTED_TABLE_ENDINGS) and file.name.lower() not in TEXT_TABLES:
        return False
    has_clip = any(clip.suffix.lower() in MEDIA_ENDINGS for clip in folders.namesakes(file.parent, file.stem))
    return not has_clip and not file.name.endswith(TRANSLATIONS_ENDING)


def _describes_its_folder(file: Path, folders: FileFinder) -> bool:
    try:
        if file.name.lower() in VIDEO_LISTS:
            return _begins_with_clips(_names_in(file, folders))  # and is not the caption of videos.mp4
        if file.name.lower() in TEXT_TABLES:
            return any(map(_caption_cells, _read_clip_table(file, folders).records))
    except InvalidRequestError as error:
        return isinstance(error, EncodingError)  # which is then reported
    return file.stem.lower() in TABLE_STEMS and file.suffix.lower() in TABLE_ENDINGS


def _in_own_table(table: Path, folders: FileFinder) -> list[Row]:
    """Return the rows of a table that nobody has named. Its errors are rows too, since the clips may not need it."""
    try:
        return _in_table(table, folders)
    except InvalidRequestError as error:
        return [_failed(Row(printable_name(table.name), table), error)]


def _joined(own: Row, listed: Sequence[Row]) -> Iterator[Row]:
    """Yield a clip as its folder and its table have it together. A caption beside the clip goes before those of the table."""
    rows = [
        replace(row, name=own.name, video=own.video, reference=row.reference or own.reference, mask=row.mask or own.mask) for row in listed
    ]
    if not own.caption:
        yield from (row if row.caption or row.error else replace(row, error=own.error, needs_encoding=own.needs_encoding) for row in rows)
        return
    differs = any(row.caption not in ("", own.caption) for row in rows)
    notes = (*own.notes, "has the caption beside it, and not that of the table") if differs else own.notes
    yield replace(own, reference=rows[0].reference, mask=rows[0].mask, notes=notes, part=rows[0].part if len(rows) == 1 else ())


def _where_else(lost: str | None, tables: Sequence[Path], others: Sequence[Path]) -> Iterator[str]:
    """Say where the caption of a clip that has none may be missing, or may stand. `lost` is a missing namesake that a table names."""
    if lost:
        yield f"the table names {lost}, which does not exist; if it means this file, write its path from the table's folder"
    elif tables:
        yield f"{printable_name(tables[0].name)} has no row for it that can be read; to use only its rows, name it in place of the folder"
    elif others:
        way_out = (
            "save it as metadata.csv" if others[0].suffix.lower() in UNSUPPORTED_TABLE_ENDINGS else "name that file in place of the folder"
        )
        yield f"if {printable_name(others[0].name)} has the captions, {way_out}"


def _with_captions_beside(rows: Sequence[Row], folders: FileFinder) -> list[Row]:
    """Give the rows without a caption the text beside their video."""
    found = [_with_text(row, [row.video.parent], folders) for row in rows]
    users = Counter((video.parent, name) for video, name in {(row.video, name) for row, name in found if name})
    shared = [users[row.video.parent, name] > 1 and f"shares {name} with another file" for row, name in found]
    return [replace(row, notes=(*row.notes, note)) if note else row for (row, _), note in zip(found, shared, strict=True)]


def _with_other_captions(rows: Sequence[Row], root: Path, folders: FileFinder) -> list[Row]:
    """Give the rows that still have no caption that of captions/NAME.txt, or else of NAME.json."""
    places = find_namesake_folders([row.video for row in rows], root, CAPTION_FOLDERS, folders)
    rows = [_with_text(row, list(places[row.video]), folders)[0] for row in rows]
    return [row if row.caption or row.error else _with_json_beside(row, folders) for row in rows]


def _with_translations(row: Row, folders: FileFinder) -> Row:
    """Give a row the translations beside its clip, unless its caption has changed since."""
    if not row.caption or (file := folders.find(row.video.parent, row.video.name + TRANSLATIONS_ENDING)) is None:
        return row
    try:
        found = read_translations(file)
    except InvalidRequestError as error:
        return replace(row, notes=(*row.notes, f"{UNTRANSLATED_NOTE}: {error.message}"))
    if row.caption not in (found.caption, *found.earlier):
        return replace(
            row, notes=(*row.notes, f"{UNTRANSLATED_NOTE}: they are of another caption; repeat `aiprod data caption --languages`")
        )
    texts = {language: plain for language, text in found.of(row.caption).items() if (plain := normalize_caption(text))}
    _, *others = dict.fromkeys((*row.captions, *texts.values()))
    return replace(row, other_captions=tuple(others), languages=tuple(texts))


def _with_json_beside(row: Row, folders: FileFinder) -> Row:
    """Give a row the captions of NAME.json. What is wrong with that file is only a note, since it may have another purpose."""
    file = next(filter(None, (folders.find(row.video.parent, f"{name}.json") for name in (row.video.name, row.video.stem))), None)
    if file is None:
        return row
    try:
        records = read_table(file, encoding=folders.encoding).records
    except EncodingError as error:
        return _failed(row, error, about="its caption ")
    except InvalidRequestError:
        records = []
    # Not by the other names of that column: here `text` is a transcript, `description` a download's, and `prompt` ComfyUI's graph.
    if len(records) == 1 and (key := find_column(records[0].fields, ("caption", "captions"))):
        found = _with_captions_of(replace(records[0], fields={key: records[0].fields[key]}), row, file, {}, folders)
        if found.caption:
            return found
    return replace(
        row, notes=(*row.notes, f'{printable_name(file.name)} has no caption that can be read; write it as {{"caption": "a text"}}')
    )


def _with_text(row: Row, places: Sequence[Path], folders: FileFinder) -> tuple[Row, str]:
    """Give a row the first filled one of NAME.mp4.txt, NAME.txt, and these with the ending .caption. Also return that file's name."""
    names = (name + ending for ending in CAPTION_ENDINGS for name in (row.video.name, row.video.stem))
    for file in () if row.caption or row.error else filter(None, (folders.find(place, name) for name in names for place in places)):
        if _is_of_another(file, row.video, folders):
            continue
        try:
            if (written := read_user_text(file, encoding=folders.encoding)).strip():
                return replace(row, caption=normalize_caption(written)), printable_name(file.name)
        except InvalidRequestError as error:
            return _failed(row, error, about="its caption "), ""
    return row, ""


def _is_of_another(caption: Path, video: Path, folders: FileFinder) -> bool:
    """Return whether a caption that is named nearly as a clip, such as a.txt for A.mp4, is named exactly as another one."""
    if caption.stem in (video.name, video.stem):
        return False
    others = (*folders.namesakes(video.parent, caption.stem), folders.find(video.parent, caption.stem))
    return any(
        each and each != video and each.suffix.lower() in MEDIA_ENDINGS and caption.stem in (each.name, each.stem) for each in others
    )


def _failed(row: Row, error: InvalidRequestError, *, about: str = "") -> Row:
    """Give a row the error of a file that cannot be read. `about` leads up to the file's name."""
    return replace(row, error=about + printable_name(error.message), needs_encoding=isinstance(error, EncodingError))


def _read_clip_table(file: Path, folders: FileFinder) -> Table:
    return read_table(file, columns=tuple(COLUMNS.values()), encoding=folders.encoding)


def _in_table(table: Path, folders: FileFinder) -> list[Row]:
    if table.name.lower() in PROMPT_LISTS:
        table = next(filter(None, (folders.find(table.parent, name) for name in VIDEO_LISTS)), table)
    content = Table(_in_lists(table, folders)) if _is_list(table, folders) else _read_clip_table(table, folders)
    records = content.records
    files = _files_of(records, table.parent, folders)
    rows = _with_parts([_row_of(record, table, files, folders) for record in records], records, table)
    if rows and content.note:
        rows[0] = replace(rows[0], notes=(*rows[0].notes, f"{printable_name(table.name)} {content.note}"))
    if not any(map(_caption_cells, records)) and (unknown := _unknown_columns(records)):
        way_out = f"if one of these has the captions, rename it: {', '.join(unknown)}"
        note = f"{printable_name(table.name)} has nothing in a column `caption`; {way_out}"
        return [replace(row, notes=(*row.notes, note)) for row in rows]
    if rows and (unknown := _unknown_columns(records)):
        rows[0] = replace(
            rows[0], notes=(*rows[0].notes, f"these columns of {printable_name(table.name)} are not read: {', '.join(unknown)}")
        )
    return rows


def _with_parts(rows: Sequence[Row], records: Sequence[Record], table: Path) -> list[Row]:
    """Give rows their `part`, and an error to those that mean different parts of one file: all would be trained with the same
    frames."""
    parts = defaultdict[Path, set[str]](set)
    headers = {tuple(record.fields) for record in records}
    found = {header: {known: name for known in PART_COLUMNS if (name := find_column(header, (known,)))} for header in headers}
    cells = [{known: str(record.fields[name]) for known, name in found[tuple(record.fields)].items()} for record in records]
    for row, own in zip(rows, cells, strict=True):
        parts[row.video] |= {repr(own), *filter(SEVERAL_PARTS.search, own.values())}

    def completed(row: Row, own: Mapping[str, str]) -> Row:
        if not own or len(parts[row.video]) == 1 or row.error or not row.caption:
            return replace(row, part=tuple(own.items()))
        way_out = "save each part as a file of its own, or split the video with `aiprod data split`"
        return replace(
            row, error=f"has several parts by the column {', '.join(own)} of {printable_name(table.name)}, which is not read; {way_out}"
        )

    return list(map(completed, rows, cells, strict=True))


def _files_of(records: Sequence[Record], folder: Path, folders: FileFinder) -> dict[str, Path]:
    """Return the file for each name in a table. First frames are looked for apart: their column may name an image a second time."""
    cells = [cell for record in records for cell in _file_cells(record).items()]
    needed = [name for kind, name in cells if kind != "first_frame"] + [name for record in records for name in _caption_files(record)]
    return find_files(folder, (name for kind, name in cells if kind == "first_frame"), folders) | find_files(folder, needed, folders)


def _unknown_columns(records: Sequence[Record]) -> list[str]:
    """Return the first few columns that are not read, and may hold text."""
    names = dict.fromkeys(name for record in records for name, cell in record.fields.items() if isinstance(cell, str | list | dict))
    known = (*COLUMNS.values(), FILE_COLUMNS["first_frame"], (NUMBERED_CAPTION,))
    return [normalize_caption(name) for name in names if name and not any(find_column([name], each) for each in known)][:MAX_SHOWN_COLUMNS]


def _is_list(file: Path, folders: FileFinder) -> bool:
    """Return whether a file can be read, and begins with nothing but names of clips."""
    with suppress(InvalidRequestError):
        return _begins_with_clips(_names_in(file, folders))
    return False


def _begins_with_clips(names: Sequence[tuple[int, str]]) -> bool:
    return bool(names) and all(name.lower().endswith(MEDIA_ENDINGS) for _, name in names[:2])


def _names_in(videos: Path, folders: FileFinder) -> list[tuple[int, str]]:
    text = read_user_text(videos, encoding=folders.encoding)
    lines = enumerate((line.strip().strip('"') for line in text.split("\n")), 1)
    return [(number, name) for number, name in lines if name and not name.startswith("# ")]


def _in_lists(videos: Path, folders: FileFinder) -> list[Record]:
    """Return the clips of a list, each with the line of prompts.txt that stands where its own does."""
    names = _names_in(videos, folders)
    prompts = next(filter(None, (folders.find(videos.parent, name) for name in PROMPT_LISTS)), None)
    lines = [""] * len(names) if prompts is None else read_user_text(prompts, encoding=folders.encoding).rstrip().split("\n")
    if len(filled := [line for line in lines if line.strip()]) == len(names):
        lines = filled
    if prompts is not None and len(lines) != len(names):
        message = f"{videos} names {len(names)} clips, and {prompts.name} has {len(filled)} captions; give each clip one line in both"
        raise InvalidRequestError(message, field="data")
    return [Record(number, {"video": name, "caption": line}) for (number, name), line in zip(names, lines, strict=True)]


def _file_cells(record: Record) -> dict[str, str]:
    """Return the names that a record has in `FILE_COLUMNS`."""
    cells = {kind: record.fields[name] for kind, known in FILE_COLUMNS.items() if (name := find_column(record.fields, known)) is not None}
    video = cells.pop("video", None)
    names = {kind: parse_file_name(cell) for kind, cell in cells.items() if cell and not is_missing(cell)}
    names["video"] = parse_file_name(video) if type(video) in (str, int) else ""
    return {kind: name for kind, name in names.items() if name}


def _caption_cells(record: Record) -> list[object]:
    names = (find_column(record.fields, COLUMNS["caption"]), *filter(NUMBERED_CAPTION.fullmatch, record.fields))
    return [record.fields[name] for name in names if name is not None]


def _row_of(record: Record, table: Path, files: Mapping[str, Path], folders: FileFinder) -> Row:
    place = f"{printable_name(table.name)}: line {record.line}"
    names = _file_cells(record)
    if "video" not in names:
        error = record.error or f"names no video; add it as `video`, beside {', '.join(record.fields) or 'its caption'}"
        return Row(place, table, error=error)
    reference, mask, first_frame = (files[names[kind]] if kind in names else None for kind in (*COMPANION_FOLDERS, "first_frame"))
    row = Row(normalize_caption(printable_name(names["video"])), files[names["video"]])
    if record.error:  # its cells may be shifted
        return replace(row, error=f"{place} {record.error}")
    return _with_captions_of(record, replace(row, reference=reference, mask=mask, first_frame=first_frame), table, files, folders)


def _with_captions_of(record: Record, row: Row, table: Path, files: Mapping[str, Path], folders: FileFinder) -> Row:
    place = f"{printable_name(table.name)}: line {record.line}"
    texts = [text for cell in _caption_cells(record) for text in parse_captions(cell)]
    if wrong := [text for text in texts if not isinstance(text, str)]:
        return replace(row, error=f"{place} has the caption {shown(wrong[0])}; write a text, or a list of texts")
    try:
        captions = [normalize_caption(_text_or_file(str(text), row.video, files, folders)) for text in texts]
    except InvalidRequestError as error:
        return _failed(row, error, about=f"{place} names a caption file: ")
    first, *others = dict.fromkeys(filter(None, captions)) or [""]
    return replace(row, caption=first, other_captions=tuple(others))


def _caption_files(record: Record) -> list[str]:
    """Return the captions of a record that end like the name of a text file."""
    names = (parse_file_name(text) for cell in _caption_cells(record) for text in parse_captions(cell))
    return [name for name in names if name.lower().endswith(CAPTION_ENDINGS)]


def _text_or_file(text: str, video: Path, files: Mapping[str, Path], folders: FileFinder) -> str:
    """Return a caption, or the text of the file that it names. Raises InvalidRequestError where that cannot be read."""
    if not (name := parse_file_name(text)).lower().endswith(CAPTION_ENDINGS) or (file := files.get(name)) is None:
        return text
    is_path = " " not in name or "/" in name or "\\" in name or file.stem == video.stem
    if not is_path and not os.path.lexists(file):  # a sentence may end in the name of a file
        return text
    return read_user_text(file, encoding=folders.encoding)
