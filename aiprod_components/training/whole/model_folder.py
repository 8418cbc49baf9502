"""the weights of the parts that have ended -> the folder that the next part reads, and the one that is served"""

import filecmp
import shutil
from collections.abc import Iterable
from pathlib import Path

from aiprod_components.training.disk import sync


def files_in(folders: Iterable[Path]) -> dict[Path, Path]:
    """Return the files below these folders by their relative names. Of two with one name, the later one counts."""
    return {file.relative_to(folder): file for folder in folders for file in sorted(folder.rglob("*")) if file.is_file()}


def link_all(folders: Iterable[Path], model: Path) -> None:
    """Let `model` have exactly the files of these folders, as hard links where the file system has them."""
    files = files_in(folders)
    for name, file in files_in([model]).items():
        if name not in files or not filecmp.cmp(files[name], file):
            file.unlink()
    for name, file in files.items():
        if not (target := model / name).exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            try:
                target.hardlink_to(file)
            except OSError:
                shutil.copy2(file, target)


def install(model: Path, output: Path) -> None:
    """Copy the files that `output` lacks, or has otherwise.

    A server may read it meanwhile, so all are copied before the first takes its place.
    """
    partials: dict[Path, Path] = {}
    for name, file in files_in([model]).items():
        target = output / name
        if target.is_file() and filecmp.cmp(file, target):
            continue
        target.parent.mkdir(parents=True, exist_ok=True)
        partial = partials[target] = target.with_name(f".{target.name}.partial")
        shutil.copy2(file, partial)  # with its time, by which the next comparison needs no reading
        partial.chmod(0o644)  # safetensors lets only the owner read, and a server may be another user
    sync(*partials.values())
    for target, partial in partials.items():
        partial.replace(target)
    sync(*{target.parent for target in partials})
