"""Find where a dataset keeps its files: those that a table names, and the captions and masks of a clip."""

import os
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence, Set
from pathlib import Path, PureWindowsPath

from aiprod_components.training.data.files import MEDIA_ENDINGS, Folders

CAPTION_ENDINGS = (".txt", ".caption")
TABLE_ENDINGS = (".csv", ".tsv", ".jsonl", ".json")
# Files beside clips that are none, and are not counted as such: texts, and what trainers cache.
OTHER_ENDINGS = (*CAPTION_ENDINGS, *TABLE_ENDINGS, ".yaml", ".yml", ".toml", ".md", ".html", ".log", ".safetensors", ".npz", ".pt")
CLIP_FOLDERS = ("videos", "video", "clips", "images")
CAPTION_FOLDERS = ("captions", "caption", "prompts")
MASK_FOLDERS = ("mask", "masks")
MASK_LABEL = "-masklabel"  # OneTrainer puts it after the name of the clip


def find_namesake(folder: Path, stem: str, folders: Folders) -> Path | None:
    """Return the video or picture of this name in a folder, whatever its ending is."""
    return next((file for file in folders.namesakes(folder, stem) if file.suffix.lower() not in OTHER_ENDINGS), None)


def find_files(folder: Path, names: Iterable[str], folders: Folders) -> dict[str, Path]:
    """Return the file for each name in a table of this folder. One that is found elsewhere counts only if no other name leads to it."""
    written = {name: _as_written(folder, name, folders) for name in names}
    moved = {file: _find_moved(folder, name, folders) for name, file in written.items() if not os.path.lexists(file)}
    claims = Counter([*written.values(), *moved.values()])
    return {name: other if (other := moved.get(file)) and claims[other] == 1 else file for name, file in written.items()}


def _as_written(folder: Path, written: str, folders: Folders) -> Path:
    """Return the file that a table names, by its own folder; its ending may be missing. Windows separates folders by backslashes."""
    place = folder / os.path.expanduser(written)  # noqa: PTH111 - Path.expanduser raises for a name such as ~a.mp4
    if folders.find(place.parent, place.name) is None:
        path = Path(written.replace("\\", "/"))
        place = folders.follow(folder, path.parent) / path.name
    return folders.find(place.parent, place.name) or find_namesake(place.parent, place.name, folders) or place


def _find_moved(folder: Path, written: str, folders: Folders) -> Path | None:
    """Look for a path of another machine by its longest end that exists here, and for a relative one in the usual folders of clips."""
    if (path := PureWindowsPath(written)).root:
        names = ["/".join(path.parts[at:]) for at in range(1, len(path.parts))]
    else:
        names = [f"{name}/{written}" for name in CLIP_FOLDERS if folders.find(folder, name)]
    return next(filter(os.path.isfile, (_as_written(folder, name, folders) for name in names)), None)


def parallel_folders(folder: Path, root: Path, kinds: Sequence[str], folders: Folders) -> Iterator[Path]:
    """Yield the folders of these kinds that belong to a folder of clips. videos/x has videos/x/KIND, KIND/videos/x and KIND/x."""
    for kind in kinds:
        if inner := folders.find(folder, kind):
            yield inner
        if (outer := folders.find(root, kind)) and root in folder.parents:
            first, *rest = folder.relative_to(root).parts
            yield outer.joinpath(first, *rest)
            if first.lower() in CLIP_FOLDERS:
                yield outer.joinpath(*rest)


def find_masks(files: Sequence[Path], captioned: Set[Path], root: Path, folders: Folders) -> dict[Path, list[Path]]:
    """Return for each file those among the others that are its masks.

    A folder `masks` may hold footage of masks. It holds masks where none of its files has a caption, and most are named after a clip.
    """
    media = [file for file in files if file.suffix.lower() in MEDIA_ENDINGS]
    sizes, with_captions = Counter(file.parent for file in media), {file.parent for file in captioned}
    places = {folder: list(parallel_folders(folder, root, MASK_FOLDERS, folders)) for folder in sizes}
    namesakes = {file: [mask for place in places[file.parent] if (mask := find_namesake(place, file.stem, folders))] for file in media}
    matches = Counter(mask.parent for mask in {mask for masks in namesakes.values() for mask in masks})
    of_masks = {folder for folder, count in matches.items() if 2 * count > sizes[folder]} - with_captions

    def masks_of(file: Path) -> Iterator[Path]:
        if label := find_namesake(file.parent, file.stem + MASK_LABEL, folders):
            yield label
        yield from (mask for mask in namesakes[file] if mask.parent in of_masks)

    return {file: masks for file in media if (masks := list(masks_of(file)))}
