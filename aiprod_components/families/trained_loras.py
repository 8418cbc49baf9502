"""LoRAs that `aiprod train` has finished, in the user's own folder: known at once to every process of this machine.

Each is named by its content, NAME@HASH.safetensors, and so in plans: a video that was planned with an older version still gets it.
It lies in a folder for each of its family's `lora_keys`: a name, or a key of the weights.
"""

import hashlib
import os
import shutil
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from aiprod_components.families.fingerprint import digest_of_file

DIGITS = 12  # of the hash
KEPT_SECONDS = 24 * 3600  # of older versions, for videos that were planned with them


def key_of_weights(identity: str) -> str:
    """Return a key that no model can have as its name."""
    return f"@{hashlib.sha256(os.fsencode(identity)).hexdigest()[:DIGITS]}"


def publish(file: Path, *, family: str) -> None:
    """Make a LoRA known to running servers. The file is linked, and copied only to another disk."""
    folder = _folder_of(family)
    folder.mkdir(parents=True, exist_ok=True)
    place = folder / f"{file.stem}@{digest_of_file(file)[:DIGITS]}{file.suffix}"
    for older in folder.glob(f"{file.stem}@*{file.suffix}"):
        if older != place and time.time() - older.stat().st_mtime > KEPT_SECONDS:
            older.unlink()
    partial = place.with_suffix(".partial")
    partial.unlink(missing_ok=True)
    try:
        os.link(file, partial)
    except OSError:
        shutil.copy2(file, partial)
    os.utime(partial)  # the newest version counts
    partial.replace(place)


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
