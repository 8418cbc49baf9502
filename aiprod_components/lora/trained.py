"""LoRAs that `aiprod train` has finished, in the user's own folder: known at once to every process of this machine.

Each is named by its content, NAME@HASH.safetensors, and so in plans: a video that was planned with an older version still gets it.
It lies in a folder for each of its family's `lora_keys`: a name, or a key of the weights.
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
from aiprod_components.files.private_files import make_private_folder
from aiprod_components.files.user_files import replacing, write_file

DIGITS = 12  # of the hash
HOLDER = ".run"  # NAME.run has the folder of the run that the name belongs to
KEPT_SECONDS = 24 * 3600  # of older versions, for videos that were planned with them


class LoraRun(NamedTuple):
    """The folder of a training run, and the name of its LoRA."""

    folder: Path
    name: str

    @property
    def halves(self) -> tuple[str, ...]:
        """The names of its LoRAs if it trains a pair."""
        return f"{self.name}_high_noise", f"{self.name}_low_noise"


def find_run(folder: Path) -> LoraRun | None:
    """Return the run that a folder is, or whose `checkpoints` it is or lies in."""
    nearby = (folder, *(each.parent for each in (folder, folder.parent) if each.name == "checkpoints"))
    for place in nearby:
        if (place / "recipe.yaml").is_file() and (place / "data.jsonl").is_file():
            return LoraRun(place, str(read_yaml(place / "recipe.yaml").content.get("name")))
    return None


def key_of_weights(identity: str) -> str:
    """Return a key that no model can have as its name."""
    return f"@{hashlib.sha256(os.fsencode(identity)).hexdigest()[:DIGITS]}"


def publish(file: Path, *, family: str, run: Path | None = None) -> None:
    """Make a copy of a LoRA known to running servers. `run` is the folder that has its name from now on."""
    folder = _folder_of(family)
    for each in (folder.parents[1], folder.parent, folder):  # from the data folder down
        make_private_folder(each)
    place = folder / f"{file.stem}@{digest_of_file(file)[:DIGITS]}{file.suffix}"
    if _newest(family).get(file.stem) != place:
        _remove_replaced(folder, file.stem)
        with replacing(place) as partial:
            shutil.copyfile(file, partial)  # a link would change with the user's file
    if run is not None:
        write_file(folder / f"{file.stem}{HOLDER}", os.fsencode(run.resolve()))


def holder_of(version: Path) -> Path | None:
    """Return the folder of the run that a published file's name was last given to, if that is noted."""
    file = version.with_name(version.stem.rpartition("@")[0] + HOLDER)
    return Path(os.fsdecode(file.read_bytes())) if file.is_file() else None


def _remove_replaced(folder: Path, name: str) -> None:
    """Delete the versions whose successor has been served for a day."""
    versions = sorted((file.stat().st_mtime, file) for file in folder.glob("*@*.safetensors") if file.stem.rpartition("@")[0] == name)
    for (_, older), (replaced_at, _) in pairwise(versions):
        if time.time() - replaced_at > KEPT_SECONDS:
            older.unlink(missing_ok=True)


def published(*keys: str) -> dict[str, Path]:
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
        yield from _folder_of(key).glob("*@*.safetensors")


def _folder_of(family: str) -> Path:
    return Path(os.environ.get("AIPROD_DATA") or Path.home() / ".local/share/aiprod").absolute() / "loras" / family
