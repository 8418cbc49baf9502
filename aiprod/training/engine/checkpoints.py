"""Write and read a training run's checkpoints. `checkpoint.pt` is the newest; two older ones are fallbacks in case it is damaged."""

import errno
import hashlib
import re
import shutil
import zipfile
import zlib
from collections.abc import Callable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

import torch

from aiprod_components.errors import CheckpointError
from aiprod_components.files.digests import checked_digests
from aiprod_components.files.presence import is_file, list_matches
from aiprod_components.files.user_files import remove_partials, replacing

CHECKPOINT_FILE = "checkpoint.pt"
FROZEN_WEIGHTS_FILE = "frozen.pt"  # the weights that are not trained, saved once per run
SHARD_DIGESTS = "shard_digests"  # key in a checkpoint: the SHA-256 of each shard file
MAX_CHECKPOINTS = 3
# Older checkpoints are named by their step. With sharded (FSDP) weights, each checkpoint also has a folder of shard files.
OLDER_CHECKPOINT = re.compile(r"checkpoint-(\d+)\.pt")
SHARDS_FOLDER = re.compile(r"shards-(\d+)")
# The glob patterns of all files that this module writes and deletes.
CHECKPOINT_FILE_PATTERNS = (CHECKPOINT_FILE, FROZEN_WEIGHTS_FILE, "checkpoint-[0-9]*.pt", "shards-[0-9]*")


def shards_folder_name(step: int) -> str:
    """Return the folder with the shards of a step's checkpoint."""
    return f"shards-{step:06}"


def hash_shard(file: Path) -> str:
    """Return the SHA-256 of a shard that was just written.

    The result must not enter the cache of file digests (`aiprod_components/files/digests.py`). A resumed run would
    then trust the cached digest, and would not check the bytes that are on disk.
    """
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()


def list_checkpoints(folder: Path) -> list[Path]:
    """Return the checkpoints, the newest first."""
    older = _by_step(folder, OLDER_CHECKPOINT)
    newest = [folder / CHECKPOINT_FILE] if is_file(folder / CHECKPOINT_FILE) else []
    return [*newest, *(older[step] for step in sorted(older, reverse=True))]


def write_checkpoint(state: Mapping[str, Any], folder: Path, *, after_step: int) -> None:
    """Write `checkpoint.pt`, and delete the oldest checkpoints.

    `after_step` is the step of the previous `checkpoint.pt`. If it is 500, that file becomes `checkpoint-000500.pt`.
    """
    for file in list_checkpoints(folder)[MAX_CHECKPOINTS - 1 :]:
        file.unlink()
    remove_partials(folder)
    with replacing(folder / CHECKPOINT_FILE) as partial:
        _save(state, partial)
        if is_file(folder / CHECKPOINT_FILE):
            (folder / CHECKPOINT_FILE).replace(folder / f"checkpoint-{after_step:06}.pt")
    # Other ranks may be writing the shards of a later step.
    oldest = min(_by_step(folder, OLDER_CHECKPOINT), default=state["step"])
    for step, shards in _by_step(folder, SHARDS_FOLDER).items():
        if step < oldest:
            shutil.rmtree(shards)


def write_frozen(weights: Mapping[str, torch.Tensor], folder: Path) -> None:
    with replacing(folder / FROZEN_WEIGHTS_FILE) as partial:
        _save(weights, partial)


def read_frozen(folder: Path) -> dict[str, torch.Tensor] | None:
    """Return the frozen weights that a run began with, or None if their file is missing or damaged."""
    file = folder / FROZEN_WEIGHTS_FILE
    return _load(file, mmap=True) if is_file(file) and _is_whole(file) else None


def read_checkpoint(folder: Path, *, mmap: bool = False) -> dict[str, Any]:
    """Read the newest checkpoint that is whole; it is empty when there is none. Raises CheckpointError when all are damaged."""
    files = list_checkpoints(folder)
    for file in files:
        if _is_usable(file):
            return _load(file, mmap=mmap)
    if not files:
        return {}
    names = ", ".join(file.name for file in files)
    raise CheckpointError(f"all checkpoints in {folder} are damaged ({names}); restore one from a backup, or delete them to begin anew")


def saved_step(folder: Path) -> int:
    """Return the step from which a run would go on."""
    return read_checkpoint(folder, mmap=True).get("step", 0)


def drop_damaged(folder: Path, *, warn: Callable[[str], None]) -> None:
    """Delete the damaged checkpoints that are newer than a whole one, so that they push no whole one out."""
    step = saved_step(folder)
    for file in list_checkpoints(folder):
        if _is_usable(file):
            return
        warn(f"{file} is damaged; the run goes on from the checkpoint of step {step}")
        file.unlink()


def remove_checkpoints(folder: Path) -> None:
    for file in (*list_checkpoints(folder), folder / FROZEN_WEIGHTS_FILE):
        file.unlink(missing_ok=True)


def _by_step(folder: Path, pattern: re.Pattern[str]) -> dict[int, Path]:
    matches = ((pattern.fullmatch(path.name), path) for path in list_matches(folder, "*"))
    return {int(match[1]): path for match, path in matches if match}


def _save(state: Mapping[str, Any], file: Path) -> None:
    with file.open("wb") as stream:
        torch.save(state, stream)  # which copies one tensor at a time from the device


def _load(file: Path, *, mmap: bool) -> dict[str, Any]:
    return torch.load(file, map_location="cpu", mmap=mmap, weights_only=True)


def _is_usable(file: Path) -> bool:
    if not _is_whole(file):
        return False
    state = _load(file, mmap=True)
    if state.get("shards") is None:
        return True
    folder = file.parent / state["shards"]
    digests: dict[str, str] = state.get(SHARD_DIGESTS, {})  # checkpoints of earlier releases have none
    shards = [folder / name for name in digests]
    return all(is_file(each) for each in (folder / ".metadata", *shards)) and checked_digests(shards) == list(digests.values())


def _is_whole(file: Path) -> bool:
    status = file.stat()
    return _has_right_sums(file.absolute(), (status.st_ino, status.st_size, status.st_ctime_ns))


@lru_cache(maxsize=16)
def _has_right_sums(file: Path, stamp: tuple[int, ...]) -> bool:
    """Compare the checksums of a file's records, which `torch.load` does not. Once for each `stamp`, since it reads gigabytes."""
    try:
        with zipfile.ZipFile(file) as archive:
            return archive.testzip() is None
    except OSError as error:
        if error.errno not in (None, errno.EINVAL):  # a failing disk is no damage; a damaged offset makes an invalid seek
            raise
        return False
    except zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError:
        return False
