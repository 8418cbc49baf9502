"""Detect model files that are not what they seem: unfinished downloads, git-lfs pointers and web pages."""

import os
import zlib
from contextlib import suppress
from pathlib import Path
from zipfile import BadZipFile, ZipFile

from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.files.file_changes import truncated_file_error

# These downloaders write a file's pieces out of order, under its final name, so an unfinished file can look whole.
# Until they finish, they keep a control file beside it, such as `model.safetensors.aria2`.
CONTROL_FILES = {"aria2c": ".aria2", "axel": ".st", "lftp": ".lftp-pget-status"}
# The first bytes of what may have been downloaded in place of a model's file.
LFS_POINTER = b"version https://git-lfs."
WEB_PAGE = b"<!doctype html"
CHUNK_BYTES = 1 << 20  # how much is read at a time for a checksum


def check_download(file: Path) -> None:
    """Raise CheckpointError for an unfinished download, a git-lfs pointer or a web page.

    A missing file raises no error here; the caller must handle that case.
    """
    for program, ending in CONTROL_FILES.items():
        # If `file` is a symlink, look beside its target too. `dict.fromkeys` drops a duplicate path.
        for control in dict.fromkeys((f"{file}{ending}", f"{os.path.realpath(file)}{ending}")):
            if os.path.lexists(control):
                way_out = f"run {program} again to finish it, or delete {Path(control).name} if you have fetched the file in another way"
                raise truncated_file_error(file, f"{file} is an unfinished download of {program}", way_out=way_out)
    with suppress(OSError), file.open("rb", buffering=0) as content:
        begin = content.read(32)
        if begin.startswith(LFS_POINTER):
            raise CheckpointError(f"{file} is only a pointer of git-lfs", hint="install git-lfs, and run `git lfs pull` in its folder")
        if begin.lower().startswith(WEB_PAGE):
            raise CheckpointError(f"{file} is a web page", hint="fetch the file itself, with `hf download` or from its download link")


def check_torch_file(file: Path) -> None:
    """Run `check_download` on a file from `torch.save`, and raise CheckpointError if a checksum is wrong.

    Such a file is a zip archive, but `torch.load` ignores its checksums. The checksums reveal damage, such as
    the zeros that an interrupted download leaves. A file that does not open as a zip archive is left to the caller.
    """
    check_download(file)
    try:
        archive = ZipFile(file)
    except BadZipFile, OSError, ValueError, NotImplementedError:
        return
    with archive:
        for record in (each for each in archive.infolist() if each.CRC):  # torch can save without checksums
            try:
                with archive.open(record) as content:
                    while content.read(CHUNK_BYTES):  # zipfile compares the checksum at the end
                        pass
            except (BadZipFile, zlib.error, EOFError, OSError, RuntimeError, ValueError) as error:
                problem = f"{file} is not a whole file of weights ({record.filename[:200]} is damaged, as after an unfinished download)"
                raise truncated_file_error(file, problem, way_out=repair_hint(file)) from error
