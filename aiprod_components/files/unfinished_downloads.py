"""Detect model files that are not what they seem: unfinished downloads, git-lfs pointers and web pages."""

import os
import zlib
from contextlib import suppress
from pathlib import Path
from zipfile import BadZipFile, ZipFile

from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.files.file_changes import truncated_file_error

# These downloaders write out of order under the final name. Until they finish, a control file with this suffix lies
# beside the file.
CONTROL_FILES = {"aria2c": ".aria2", "axel": ".st", "lftp": ".lftp-pget-status"}
# The first bytes of what may have been downloaded in place of a model's file.
LFS_POINTER = b"version https://git-lfs."
WEB_PAGE = b"<!doctype html"
CHUNK_BYTES = 1 << 20  # how much is read at a time for a checksum


def check_download(file: Path) -> None:
    """Raise CheckpointError for an unfinished download, a git-lfs pointer or a web page. The caller reports a missing
    file.
    """
    for program, ending in CONTROL_FILES.items():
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
    """Raise CheckpointError like `check_download`, and for a wrong checksum, as where a download has left zeros.

    `torch.load` compares no checksums. The caller reports a file that is no whole archive.
    """
    check_download(file)
    try:
        archive = ZipFile(file)
    except (BadZipFile, OSError, ValueError, NotImplementedError):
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
