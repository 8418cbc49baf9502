"""Write a user's files atomically and durably, and never overwrite an input or somebody else's file.

A command calls a `check_` function before it begins its work, and writes the file afterwards. There are four cases:

- The user named the file: `check_output`, then `write_file`.
- People may edit the file, such as a config or a model card: `check_unedited`, then `write_editable`.
- The user named a folder, and we name the files in it: `check_folder`, then `write_file` or `replacing`.
- We chose the name, in a folder with the user's files: only `write_new`, which numbers the name if it is taken.
"""

import errno
import hashlib
import os
import re
import secrets
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import exists, is_dir, is_file, list_matches

# `replacing` writes to a temporary file, and renames the file when it is complete. This matches the temporary name.
PARTIAL_FILE_NAME = re.compile(r"\..*\.[0-9a-f]{8}\.partial", re.DOTALL)
DESCRIPTOR_PATH = re.compile(r"/dev/std(out|err)|(/dev|/proc/[^/]+)/fd/\d+")  # paths that name an open file descriptor
# `write_editable` ends a file with a comment: this text, followed by the hash of the rest of the file.
CHECKSUM_PREFIX = "AIPROD replaces this file only while it is unedited. Checksum: "
MAX_TEXT_BYTES = 20_000_000  # a larger file cannot be one of our text files, and is not read
OVERWRITE_HINT = "move it away, or name another file"  # the default hint in errors about a file that would be replaced
COMMENTS = {".md": "<!-- {} -->", ".html": "<!-- {} -->"}  # comment syntax by file suffix; other files use `#`


def check_output(path: Path, *, inputs: Iterable[Path | None] = (), field: str = "output") -> None:
    """Raise InvalidRequestError if no file can be written to `path`, or if `path` is one of the command's `inputs`.

    `field` is the name of the option that the error refers to.
    """
    if _is_stream(path):  # such as /dev/stdout or a pipe, where no file is replaced
        return
    if is_dir(path):
        raise InvalidRequestError(f"{path} is a folder; name a file in it", field=field)
    if not is_dir(path.parent):
        raise InvalidRequestError(f"folder {path.parent} does not exist; make it first", field=field)
    if any(each is not None and is_same_file(path, each) for each in inputs):
        raise InvalidRequestError(f"{path} is an input of this command, and would be replaced; name another file", field=field)
    folder = Path(os.path.realpath(path)).parent
    is_read_only = not os.access(folder, os.W_OK) or (path.exists() and not os.access(path, os.W_OK))
    if is_read_only:
        raise InvalidRequestError(f"{path} cannot be written: it or its folder is read-only; name another file", field=field)


def check_unedited(path: Path, *, way_out: str = OVERWRITE_HINT, field: str = "output") -> None:
    """Raise InvalidRequestError if the file at `path` was written or edited by somebody else. `way_out` ends the message."""
    if is_foreign(path):
        raise InvalidRequestError(f"{path} has been edited, or was not written by AIPROD, and would be replaced; {way_out}", field=field)


def check_folder(folder: Path, *, names: Iterable[str], marks: Iterable[str] = (), field: str = "output") -> None:
    """Raise InvalidRequestError if a command would replace or delete files in a folder that it did not create.

    `names` are the files that the command writes or deletes. `marks` are files that the command writes first, and that no
    other program writes. So a folder with a mark is the command's own, and is accepted. Both are glob patterns.
    """
    if exists(folder) and not is_dir(folder):
        raise InvalidRequestError(f"{folder} is a file; name a folder", field=field)
    if any(any(folder.glob(mark)) for mark in marks):
        return
    if taken := sorted(path for name in names for path in list_matches(folder, name)):
        message = f"{taken[0]} was not written by this command, and would be replaced; move it away, or name another folder"
        raise InvalidRequestError(message, field=field)


def is_same_file(one: Path, other: Path) -> bool:
    """Tell whether two paths lead to one file that exists, also by links or in another letter case."""
    try:
        return one.samefile(other)
    except OSError, ValueError:
        return False


def is_foreign(path: Path) -> bool:
    """Tell whether a file has any content but what `write_editable` wrote."""
    if _is_stream(path) or not exists(path):
        return False
    if path.is_dir() or path.stat().st_size > MAX_TEXT_BYTES:
        return True
    text = path.read_text(encoding="utf-8", errors="replace")  # with the line ends that git may have changed
    body = text.rstrip("\n").rpartition("\n")[0]
    return bool(text) and text.rstrip("\n") != with_checksum(body, path).rstrip("\n")


def with_checksum(text: str, path: Path) -> str:
    """Return the text with a last line that shows who wrote it. Unlike a record elsewhere, it survives copying and git."""
    body = re.sub(r"\r\n?", "\n", text).rstrip("\n")
    digest = hashlib.sha256(body.encode()).hexdigest()[:16]
    return f"{body}\n{COMMENTS.get(path.suffix.lower(), '# {}').format(CHECKSUM_PREFIX + digest)}\n"


def write_editable(path: Path, text: str, *, way_out: str = OVERWRITE_HINT) -> None:
    """Write a text that people may edit. Raises InvalidRequestError instead of replacing their edits."""
    is_there = path.is_file() and path.stat().st_size == len(text.encode()) and path.read_bytes() == text.encode()
    if not is_there:
        check_unedited(path, way_out=way_out)
    write_file(path, with_checksum(text, path))


def numbered(path: Path) -> Iterator[Path]:
    """Yield a path, and then endlessly NAME-2, NAME-3 and so on."""
    yield path
    yield from (path.with_stem(f"{path.stem}-{number}") for number in count(2))


def write_new(path: Path, content: bytes | str) -> Path:
    """Write a file that did not exist, under the first free one of its `numbered` names. Return its path."""
    free = next(filter(_reserve, numbered(path)))
    try:
        write_file(free, content)
    except BaseException:
        free.unlink(missing_ok=True)
        raise
    return free


def write_file(path: Path, content: bytes | str, *, private: bool = False) -> None:
    """Replace a file whole or not at all. Text is written as UTF-8."""
    with writing(path, private=private) as file:
        file.write(content.encode() if isinstance(content, str) else content)


@contextmanager
def writing(path: Path, *, private: bool = False) -> Iterator[BinaryIO]:
    """Open a file that takes the path's place when the block has ended. Pipes and devices get the bytes at once.

    `private`: only its owner may read it.
    """
    if _is_stream(path):
        with streaming(path) as stream:
            yield stream
        return
    with replacing(path) as partial:
        # Nobody may open the new content who could not open the old.
        mode = 0o600 if private or exists(path) else 0o666
        with open(partial, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            yield file
        if private and exists(path):
            path.chmod(0o600)  # `replacing` copies its mode


def streaming(path: Path, *, append: bool = False) -> BinaryIO:
    """Open a file itself, for what is of use before it is whole: a journal, or a video that is played while it grows."""
    return path.open("ab" if append or _is_stream(path) else "wb")  # /dev/stdout may be a file that has other output


@contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """Yield a free path, at which the block makes a file or a folder. Then sync that, and rename it to `path`.

    A symbolic link stays, and what it leads to is replaced. The mode stays too. A folder is replaced with all that is in it.
    """
    target = Path(os.path.realpath(path))
    partial = _partial_of(target)
    try:
        yield partial
        sync(*(each for each in partial.rglob("*") if not each.is_symlink()), partial)
        _move(partial, target)
        sync(target.parent)
    except OSError as error:
        if str(error.filename) == str(partial):
            raise OSError(error.errno, error.strerror, str(path)) from error
        raise
    finally:
        _remove(partial)


def remove_partials(folder: Path) -> None:
    """Remove what killed processes have left half written in a folder. Nobody else may be writing there."""
    for path in folder.glob(".*.partial"):
        if PARTIAL_FILE_NAME.fullmatch(path.name):
            _remove(path)


def sync(*paths: Path) -> None:
    """Write files, or the names in folders, to the disk."""
    for path in paths:
        try:
            descriptor = os.open(path, os.O_RDONLY)
        except PermissionError:  # a drop box: a folder that may be written, but not read
            continue
        try:
            os.fsync(descriptor)
        except OSError as error:
            if error.errno != errno.EINVAL:  # some network file systems cannot sync a folder
                raise
        finally:
            os.close(descriptor)


def _reserve(path: Path) -> bool:
    """Create an empty file if the name is free, so that two commands at once get two names."""
    try:
        path.touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


def _is_stream(path: Path) -> bool:
    return bool(DESCRIPTOR_PATH.fullmatch(str(path))) or (exists(path) and not is_file(path) and not is_dir(path))


def _partial_of(path: Path) -> Path:
    return path.with_name(f".{path.name[:50]}.{secrets.token_hex(4)}.partial")  # a name has at most 255 bytes


def _move(partial: Path, target: Path) -> None:
    if exists(target):
        shutil.copymode(target, partial)
        with suppress(OSError):  # only root may give a file away
            os.chown(partial, target.stat().st_uid, target.stat().st_gid)
    if partial.is_dir() and target.is_dir():
        old = target.rename(_partial_of(target))
        partial.rename(target)
        sync(target.parent)
        _remove(old)
        return
    try:
        partial.replace(target)
    except OSError as error:
        if error.errno != errno.EBUSY:  # a single file that is mounted into a container
            raise
        shutil.copyfile(partial, target)
        sync(target)


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path, ignore_errors=True)
    else:
        with suppress(OSError):
            path.unlink()
