"""List the files of a dataset folder, skipping system files and AIPROD's own output.

`FileFinder` finds a file even if its name is spelt with other capitals, or saved in another encoding.
"""

import os
import unicodedata
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.user_files import numbered, write_file
from aiprod_components.media.films import IMAGE_ENDINGS, is_image
from aiprod_components.media.readers.film_formats import FILM_ENDINGS

MEDIA_ENDINGS = (*FILM_ENDINGS, ".gif", *IMAGE_ENDINGS)
SYSTEM_FILES = {"thumbs.db", "desktop.ini", "__macosx", "@eadir", "$recycle.bin", "system volume information", "lost+found"}
CACHE_FOLDERS = ("_controls",)  # folders in which ai-toolkit, another trainer, caches depth maps and masks
RUN_FILES = ("recipe.yaml", "data.jsonl")  # a folder with both files is the output of a training run
RUN_FOLDERS = ("samples", "checkpoints")  # the subfolders of a training run whose files are not training clips
OUTPUT_LIST_FILE = ".aiprod-output"  # a file that lists the previews that AIPROD has written into the same folder
# A contact sheet is an image with thumbnails of all clips. It is no training image, and is recognized by this text in
# its header, or by the ending of its name.
SHEET_MARK = "AIPROD contact sheet"
SHEET_ENDING = "-sheet.png"
# Code pages that zip files from Windows use for file names. After unzipping, a name may still be in its code page.
# So if a dataset's table (such as a CSV file) names a file that is not found, the name is looked up in each code page.
ZIP_ENCODINGS = (
    *(f"cp{number}" for number in range(1250, 1258)),
    *("cp866", "gb18030", "cp950", "cp932", "euc_jp", "cp949", "cp874", "koi8_r", "cp437", "cp850"),
)


def list_files(folder: Path, parents: frozenset[Path] = frozenset()) -> Iterator[Path]:
    """Yield the files below a folder. Broken symlinks and unreadable subfolders are yielded too, so that they get reported.

    `parents` holds the parent folders during the recursion, so that a symlink to one of them is not followed.
    Raises InvalidRequestError if the top folder cannot be listed.
    """
    if (resolved := folder.resolve()) in parents:
        return
    try:
        entries = {path.name: path for path in folder.iterdir()}
    except OSError as error:
        if not parents:
            raise InvalidRequestError(f"{folder} cannot be listed: {error.strerror}; name another folder", field="data") from error
        yield folder
        return
    is_run = all(name in entries for name in RUN_FILES)
    if is_run and parents:  # skip a training run that lies inside the dataset's folder
        return
    generated = {*CACHE_FOLDERS, *(RUN_FOLDERS if is_run else ()), *_recorded_outputs(folder)}
    for name, path in entries.items():
        if not name.startswith(".") and name.lower() not in SYSTEM_FILES and name not in generated:
            yield from list_files(path, parents | {resolved}) if path.is_dir() else [path]


def mark_as_output(files: Iterable[Path], folder: Path) -> None:
    """Record that AIPROD wrote these files into the folder, so that `list_files` skips them."""
    names = {*_recorded_outputs(folder), *(file.name for file in files)}
    write_file(folder / OUTPUT_LIST_FILE, os.fsencode("\n".join(sorted(names))))


def safe_output_path(file: Path) -> Path:
    """Return a path that overwrites none of the user's files: `file`, or else `file` with a number added."""
    recorded = _recorded_outputs(file.parent)
    return next(each for each in numbered(file) if each.name in recorded or not os.path.lexists(each))


def _recorded_outputs(folder: Path) -> list[str]:
    try:
        return os.fsdecode((folder / OUTPUT_LIST_FILE).read_bytes()).split("\n")
    except OSError:
        return []


def is_side_file(file: Path, *, has_namesake: bool) -> bool:
    """Return whether a file of an unknown ending is no clip: a text such as LICENSE, or what a camera writes beside its namesake."""
    if file.suffix.lower() in MEDIA_ENDINGS or not file.is_file():
        return False
    try:
        with file.open("rb") as content:
            beginning = content.read(1024)
    except OSError:  # the check of the clips reports it
        return False
    return has_namesake or (bool(beginning) and b"\0" not in beginning)


def is_sheet(file: Path) -> bool:
    """Return whether a file without a caption is a contact sheet: by its usual name, or by its header."""
    return is_image(file) and (file.name.endswith(SHEET_ENDING) or has_sheet_mark(file))


def has_sheet_mark(file: Path) -> bool:
    try:
        with file.open("rb") as content:
            return SHEET_MARK.encode() in content.read(1024)
    except OSError:
        return False


def printable_name(name: str | Path) -> str:
    """Return a name that can be printed and written, also where its bytes are not UTF-8."""
    return str(name).encode(errors="surrogateescape").decode(errors="backslashreplace")


@dataclass(frozen=True)
class _Listing:
    """Holds the entries of a folder by their folded names, with and without endings."""

    by_name: dict[str, list[Path]]
    by_stem: dict[str, list[Path]]


class FileFinder:
    """Finds files by name, however their accents, capitals and code page were saved. Lists each folder once.

    `encoding` is that of the captions and tables in these folders which are not UTF-8.
    """

    def __init__(self, encoding: str | None = None) -> None:
        self.encoding = encoding
        self._listed = dict[Path, _Listing]()

    def find(self, folder: Path, name: str) -> Path | None:
        """Return the entry of a folder that a name means."""
        alike = _look_up(self._list(folder).by_name, name)
        if len(alike) != 1:
            return next((file for file in alike if file.name == name), None)
        return alike[0]

    def follow(self, folder: Path, path: Path) -> Path:
        """Return the subfolder that a path means, whose parts are found like names."""
        for part in () if (folder / path).is_dir() else path.parts:
            if (found := folder / part if part in ("/", "..") else self.find(folder, part)) is None:
                break
            folder = found
            path = path.relative_to(part)
        return folder / path

    def namesakes(self, folder: Path, stem: str) -> list[Path]:
        """Return the entries of a folder that have this name before their ending."""
        alike = _look_up(self._list(folder).by_stem, stem)
        return [file for file in alike if file.stem == stem] or alike

    def _list(self, folder: Path) -> _Listing:
        if folder not in self._listed:
            listing = self._listed[folder] = _Listing({}, {})
            with suppress(OSError, ValueError):  # a table may name anything
                for file in sorted(folder.iterdir(), key=str):
                    listing.by_name.setdefault(_folded(file.name), []).append(file)
                    listing.by_stem.setdefault(_folded(file.stem), []).append(file)
        return self._listed[folder]


def _look_up(entries: dict[str, list[Path]], name: str) -> list[Path]:
    """Return the entries under a name, or else under its bytes in an old code page."""
    spellings = chain([name], () if name.isascii() else _zipped_names(name))
    return next(filter(None, (entries.get(_folded(spelling)) for spelling in spellings)), [])


def _zipped_names(name: str) -> Iterator[str]:
    for encoding in ZIP_ENCODINGS:
        with suppress(UnicodeError):
            yield name.encode(encoding).decode(errors="surrogateescape")


def _folded(name: str) -> str:
    return unicodedata.normalize("NFC", printable_name(name)).casefold()
