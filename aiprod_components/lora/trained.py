"""Publish the LoRAs that `aiprod train` has finished, so that every server on this machine finds them at once.

A LoRA is copied to `loras/KEY/NAME@HASH.safetensors` in the user's data folder. Such a copy is called a version, and
HASH is the hash of its content. Plans refer to NAME@HASH, so a video that was planned with an older version still gets
that version.

KEY says which model the LoRA is for. It is the model's name, or a hash that identifies the model's weights. A family
lists its keys in `lora_keys`.
"""

import hashlib
import os
import shutil
import time
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.digests import digest_of_file
from aiprod_components.files.presence import is_file, list_matches
from aiprod_components.files.private_files import make_private_folder
from aiprod_components.files.user_files import replacing, write_file

HASH_DIGITS = 12  # hex digits of HASH
OWNER_FILE_ENDING = ".run"  # the file NAME.run records the folder of the training run that published NAME, its "owner"
RETENTION_SECONDS = 24 * 3600  # how long a replaced version stays, for videos that were planned with it


class LoraRun(NamedTuple):
    """The folder of a training run, and the name of its LoRA."""

    folder: Path
    name: str

    @property
    def halves(self) -> tuple[str, ...]:
        """The names that the run's two LoRAs have if the model has a high-noise and a low-noise transformer."""
        return f"{self.name}_high_noise", f"{self.name}_low_noise"


def find_run(folder: Path) -> LoraRun | None:
    """Return the training run that `folder` belongs to, or None.

    `folder` may be the run's folder, its subfolder `checkpoints`, or one checkpoint in that subfolder.
    """
    above_checkpoints = [each.parent for each in (folder, folder.parent) if each.name == "checkpoints"]
    for path in (folder, *above_checkpoints):
        if is_file(path / "recipe.yaml") and is_file(path / "data.jsonl"):
            return LoraRun(path, str(read_yaml(path / "recipe.yaml").content.get("name")))
    return None


def key_of_weights(identity: str) -> str:
    """Return the KEY for a model's weights. The leading @ distinguishes it from a model's name.

    `identity` is any text that identifies the weights, such as their repository or their path.
    """
    return f"@{hashlib.sha256(os.fsencode(identity)).hexdigest()[:HASH_DIGITS]}"


def publish(file: Path, *, family: str, run: Path | None = None) -> None:
    """Copy a LoRA to where running servers find it.

    `family` is the KEY to publish it under. The training run in the folder `run` is recorded as the owner of the LoRA's NAME.
    """
    folder = _folder_of(family)
    for each in (folder.parents[1], folder.parent, folder):  # from the data folder down
        make_private_folder(each)
    path = folder / f"{file.stem}@{digest_of_file(file)[:HASH_DIGITS]}{file.suffix}"
    if _newest(family).get(file.stem) != path:
        _remove_replaced(folder, file.stem)
        with replacing(path) as partial:
            shutil.copyfile(file, partial)  # a link would change with the user's file
    if run is not None:
        write_file(folder / f"{file.stem}{OWNER_FILE_ENDING}", os.fsencode(run.resolve()))


def owner_of(version: Path) -> Path | None:
    """Return the folder of the run that owns a published version's name, or None if that is not recorded."""
    file = version.with_name(version.stem.rpartition("@")[0] + OWNER_FILE_ENDING)
    return Path(os.fsdecode(file.read_bytes())) if is_file(file) else None


def _remove_replaced(folder: Path, name: str) -> None:
    """Delete the versions whose successor has been served for a day."""
    versions = sorted((file.stat().st_mtime, file) for file in folder.glob("*@*.safetensors") if file.stem.rpartition("@")[0] == name)
    for (_, older), (replaced_at, _) in pairwise(versions):
        if time.time() - replaced_at > RETENTION_SECONDS:
            older.unlink(missing_ok=True)


def published_loras(*keys: str) -> dict[str, Path]:
    """Return the newest version of each LoRA, by its name. That of a later key wins."""
    return {name: file for key in dict.fromkeys(keys) for name, file in _newest(key).items()}


def _newest(key: str) -> dict[str, Path]:
    found = dict[str, tuple[float, Path]]()
    for file in _versions([key]):
        try:
            made = file.stat().st_mtime
        except FileNotFoundError:  # an older version that was just removed
            continue
        name = file.stem.rpartition("@")[0]
        found[name] = max(found.get(name, (0.0, file)), (made, file))
    return {name: file for name, (_, file) in sorted(found.items())}


def version_named(stem: str, *keys: str) -> Path | None:
    """Return the file of one version, by the name that a plan has for it. The name may be a client's, so no path is made of it."""
    return next((file for file in _versions(keys) if file.stem == stem), None)


def _versions(keys: Iterable[str]) -> Iterator[Path]:
    for key in dict.fromkeys(keys):
        yield from list_matches(_folder_of(key), "*@*.safetensors")


def _folder_of(family: str) -> Path:
    return Path(os.environ.get("AIPROD_DATA") or Path.home() / ".local/share/aiprod").absolute() / "loras" / family
