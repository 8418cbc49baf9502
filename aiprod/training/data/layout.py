"""Find a dataset's files in the folder layouts of common trainers, such as kohya and OneTrainer.

The files are the clips, and each clip's captions, mask and reference video.
A "namesake" of a file has the same name apart from its ending (extension): masks/a.png is a namesake of videos/a.mp4.
"""

import os
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import dataclass
from pathlib import Path, PureWindowsPath

from aiprod.training.data.files import MEDIA_ENDINGS, FileFinder
from aiprod_components.media.films import is_image

CAPTION_ENDINGS = (".txt", ".caption")
TABLE_ENDINGS = (".csv", ".tsv", ".jsonl", ".json")
UNSUPPORTED_TABLE_ENDINGS = (".xlsx", ".xls", ".ods", ".parquet")  # table formats that are not supported
CONFIG_ENDINGS = (".yaml", ".yml", ".toml")
CACHE_ENDINGS = (".safetensors", ".npz", ".pt", ".arrow")  # latents and embeddings that other trainers have cached
# Endings of files that are never clips, and are skipped silently: texts, tables, configs, and other trainers' caches.
NON_CLIP_ENDINGS = (*CAPTION_ENDINGS, *TABLE_ENDINGS, *UNSUPPORTED_TABLE_ENDINGS, *CONFIG_ENDINGS, ".md", ".html", ".log", *CACHE_ENDINGS)
# The usual names of a dataset's subfolders for clips, and for captions.
CLIP_FOLDERS = ("videos", "video", "clips", "images")
CAPTION_FOLDERS = ("captions", "caption", "prompts")
REPEAT_FOLDER = re.compile(r"\d+_.+")  # kohya's folder names: a repeat count and a subject, such as "10_red car"
REGULARIZATION_FOLDER = re.compile(r"reg(ulari[sz]ation)?([ _-](images|img|data))?")  # kohya's folder of regularization ("class") images
OTHER_SPLITS = ("test", "val", "valid", "validation", "eval")  # the splits of a Hugging Face dataset other than train
# Two reasons for leaving a clip out. In messages they follow the clip's name.
REGULARIZATION_REASON = "is for regularisation, and would be learnt as the subject; to train on it, rename its top folder, also in tables"
HELD_OUT_REASON = "is held out beside the folder train; to train on it, rename the folder of its split, also in tables"


@dataclass(frozen=True)
class Companion:
    """Describes a kind of file that belongs to a clip, such as its mask."""

    name: str  # the field that holds the file in a clip's description (`Row` in `rows.py`)
    folders: tuple[str, ...]  # usual names of the folder with such files
    onetrainer_suffix: str  # OneTrainer's suffix for such a file, as in a-masklabel.png


COMPANIONS = (
    Companion("reference", ("reference", "references", "control"), "-condlabel"),
    Companion("mask", ("mask", "masks"), "-masklabel"),
)


def find_namesake(folder: Path, stem: str, finder: FileFinder) -> Path | None:
    """Return the video in `folder` that is named `stem`, with any ending. Without one, return the image of that name.

    The video comes first, since an image of the same name may be just its thumbnail.
    `finder` does the search, and caches each folder's listing.
    """
    files = (file for file in finder.namesakes(folder, stem) if file.suffix.lower() not in NON_CLIP_ENDINGS)
    # False sorts before True. So videos come first, then images, and then files with unknown endings.
    return min(files, key=lambda file: (file.suffix.lower() not in MEDIA_ENDINGS, is_image(file)), default=None)


def find_excluded_files(files: Iterable[Path], root: Path) -> dict[Path, str]:
    """Return the files that must not be trained on, each with the reason: regularization images, and held-out splits."""
    parts_by_file = {file: tuple(map(str.lower, file.relative_to(root).parts)) for file in files if root in file.parents}
    top_folders = {parts[0] for parts in parts_by_file.values()}
    parents_of_train = {parts[: parts.index("train")] for parts in parts_by_file.values() if "train" in parts}
    reasons = dict[Path, str]()
    for file, parts in parts_by_file.items():
        # kohya keeps regularization images as reg/10_woman/a.png, beside the folder of the subject's images.
        is_regularization = len(parts) > 2 and REGULARIZATION_FOLDER.fullmatch(parts[0]) and REPEAT_FOLDER.fullmatch(parts[1])
        if is_regularization and len(top_folders) > 1:
            reasons[file] = REGULARIZATION_REASON
        elif any(part in OTHER_SPLITS and parts[:depth] in parents_of_train for depth, part in enumerate(parts)):
            reasons[file] = HELD_OUT_REASON
    return reasons


def find_files(folder: Path, names: Iterable[str], finder: FileFinder) -> dict[str, Path]:
    """Return the file for each name in a table that lies in `folder`.

    A file that is not where the table says is searched in other places. A file found that way is used only if no
    other name leads to it.
    """
    written = {name: _as_written(folder, name, finder) for name in names}
    moved = {file: _find_moved(folder, name, finder) for name, file in written.items() if not os.path.lexists(file)}
    claims = Counter([*written.values(), *moved.values()])
    return {name: other if (other := moved.get(file)) and claims[other] == 1 else file for name, file in written.items()}


def _as_written(folder: Path, written: str, finder: FileFinder) -> Path:
    """Return the file that a table names, by its own folder; its ending may be missing. Windows separates folders by backslashes."""
    place = folder / os.path.expanduser(written)  # noqa: PTH111 - Path.expanduser raises for a name such as ~a.mp4
    if finder.find(place.parent, place.name) is None:
        path = Path(written.replace("\\", "/"))
        place = finder.follow(folder, path.parent) / path.name
    return finder.find(place.parent, place.name) or find_namesake(place.parent, place.name, finder) or place


def _find_moved(folder: Path, written: str, finder: FileFinder) -> Path | None:
    """Look for a path of another machine by its longest end that exists here, and for a relative one in the usual folders."""
    if (path := PureWindowsPath(written)).root:
        names = ["/".join(path.parts[at:]) for at in range(1, len(path.parts))]
    else:
        only_split = () if any(finder.find(folder, name) for name in OTHER_SPLITS) else ("train",)  # the table may be another split's
        usual = CAPTION_FOLDERS if written.lower().endswith(CAPTION_ENDINGS) else (*CLIP_FOLDERS, *only_split)
        names = [f"{name}/{written}" for name in usual if finder.find(folder, name)]
    return next(filter(os.path.isfile, (_as_written(folder, name, finder) for name in names)), None)


def find_namesake_folders(files: Sequence[Path], root: Path, names: Sequence[str], finder: FileFinder) -> dict[Path, dict[Path, bool]]:
    """Return for each file the folders of these names that may have its namesake, each with whether it mirrors the file's own.

    videos/x/a.mp4 is mirrored by videos/x/NAME, videos/NAME/x, NAME/videos/x and NAME/x. If no other clip is called a, videos/NAME and
    NAME count too.
    """
    of_companions = {name for kind in COMPANIONS for name in kind.folders}
    clips = {file for file in files if of_companions.isdisjoint(map(str.lower, file.parts[len(root.parts) :]))}
    stems = Counter(clip.stem.casefold() for clip in clips)
    unique = {clip for clip in clips if stems[clip.stem.casefold()] == 1}
    around = {folder: list(_folders_around(folder, root, names, finder)) for folder in {file.parent for file in files}}
    return {file: {place: mirrors for place, mirrors in around[file.parent] if mirrors or file in unique} for file in files}


def _folders_around(folder: Path, root: Path, names: Sequence[str], finder: FileFinder) -> Iterator[tuple[Path, bool]]:
    root = root.absolute() if folder.is_absolute() else root
    for above in (folder, *(parent for parent in folder.parents if parent.is_relative_to(root))):
        parts = folder.relative_to(above).parts
        for place in filter(None, (finder.find(above, name) for name in names)):
            for at in () if folder.is_relative_to(place) or ".." in parts else range(len(parts) + 1):
                yield place.joinpath(*parts[at:]), all(part.lower() in CLIP_FOLDERS for part in parts[:at])


def find_companions(kind: Companion, files: Sequence[Path], captioned: Set[Path], root: Path, finder: FileFinder) -> dict[Path, list[Path]]:
    """Return for each file its masks, or its references.

    A folder `masks` may hold footage of masks. It holds masks where none of its files has a caption, and most are named after a clip.
    """
    media = [file for file in files if file.suffix.lower() in MEDIA_ENDINGS]
    sizes = Counter(file.parent for file in media)
    with_captions = {file.parent for file in captioned}
    places = find_namesake_folders(media, root, kind.folders, finder)

    def may_belong(other: Path, file: Path, *, mirrors: bool) -> bool:
        is_peer = not mirrors and file not in captioned and other.suffix == file.suffix  # as hats/1.mp4 and masks/1.mp4 are
        return not is_peer and other not in captioned and not finder.find(other.parent, f"{other.stem}.txt")

    def namesakes_of(file: Path) -> Iterator[Path]:
        for place, mirrors in places[file].items():
            for other in filter(None, (find_namesake(place, stem, finder) for stem in (file.stem, file.name, f"{file.stem}_{kind.name}"))):
                if may_belong(other, file, mirrors=mirrors):
                    yield other

    namesakes = {file: list(namesakes_of(file)) for file in media}
    matches = Counter(other.parent for other in {other for others in namesakes.values() for other in others})
    of_kind = {folder for folder, count in matches.items() if 2 * count > sizes[folder]} - with_captions
    twins = {file: twin for file in media if (twin := find_namesake(file.parent, f"{file.stem}_{kind.name}", finder))}
    alike = [file for file, twin in twins.items() if is_image(twin) == is_image(file) and may_belong(twin, file, mirrors=True)]

    def companions_of(file: Path) -> Iterator[Path]:
        if labelled := find_namesake(file.parent, file.stem + kind.onetrainer_suffix, finder):
            yield labelled
        yield from (other for other in namesakes[file] if other.parent in of_kind)
        if file in twins and may_belong(twins[file], file, mirrors=len(alike) > 1):  # a single face_mask.mp4 may be footage
            yield twins[file]

    return {file: found for file in media if (found := list(companions_of(file)))}
