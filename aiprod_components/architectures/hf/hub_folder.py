"""Download a diffusers model from the hub piece by piece: its configs at once, and a part's weights when a stage loads it.

A part is a subfolder with one component, such as `vae`. The model's index file lists the parts: `model_index.json`
for a standard pipeline, and `modular_model_index.json` for a modular one. Each node downloads only what its stages
need, so the API's nodes get no weights at all.

In this module, the argument `weights` names the model: it is a local folder, or a name on the hub such as ORG/NAME.
"""

import os
from contextlib import suppress
from pathlib import Path

from aiprod_components.architectures.hf.folder import LICENCE_FILES, check_weights, read_index, read_json, stem_of, weight_names
from aiprod_components.architectures.hf.unserved import MODULAR_INDEX, is_modular_index, modular_class_name
from aiprod_components.errors import CheckpointError
from aiprod_components.files.presence import is_file, list_matches
from aiprod_components.hub.repositories import COMMIT, HubName, find_name, repository_of

INDEX = "model_index.json"
UNLISTED_PARTS = ("latent_upsampler", "temporal_latent_upsampler", "transformer_full")  # parts of LTX-2 that its index does not name
METADATA_EXTENSIONS = (".json", ".model", ".txt", ".jinja")  # extensions of the files that are downloaded at once: configs and tokenizers
# The variants of weight files, in order of preference; None means a file name without a variant. BF16 comes first,
# because the plain files may hold the same weights in FP32.
VARIANTS = ("bf16", None, "fp16")


def fetch_index(weights: str) -> Path | None:
    """Return the path of a model's index file, or None if it has none. Raises CheckpointError.

    The standard index is preferred if it lists parts. Some modular models also have a standard index without parts,
    which only tells other programs the model's name. For those models, the modular index is returned.
    """
    standard = fetch_top_level_file(weights, INDEX)
    # A standard index that is not a regular file, such as a broken link, is returned too. Reading it then reports the error.
    if standard is not None and (not standard.is_file() or _lists_parts(standard)):
        return standard
    return fetch_top_level_file(weights, MODULAR_INDEX) or standard


def _lists_parts(index: Path) -> bool:
    return any(map(_is_part, read_json(index).values()))


def fetch_top_level_file(weights: str, file: str) -> Path | None:
    """Return a file in a model's top folder, downloading it if needed, or None if there is none. Raises CheckpointError."""
    if (hub_name := find_name(weights)) is None:  # a local folder
        return Path(weights, file) if os.path.lexists(Path(weights, file)) else None
    # `sizes` has an entry for each file of the repository. `fetch` downloads files, and returns their folder.
    return hub_name.fetch([file]) / file if file in hub_name.sizes else None


def is_modular(weights: str) -> bool:
    """Return whether a model is a modular pipeline. An unreadable index gives False; opening the model reports the error."""
    try:
        index = fetch_index(weights)
        return index is not None and index.is_file() and is_modular_index(index, read_json(index))
    except CheckpointError, OSError:
        return False


def pipeline_class(weights: str) -> str:
    """Return the pipeline class in a model's standard index. A damaged index gives an empty string; opening it reports the error."""
    try:
        index = fetch_index(weights)
        is_standard = index is not None and index.name == INDEX and index.is_file()
        name = read_json(index).get("_class_name") if index and is_standard else None
        return name if isinstance(name, str) else ""
    except CheckpointError, OSError:
        return ""


def open_folder(weights: str, *, takes_modular: bool = False) -> tuple[Path, HubName | None]:
    """Return the folder of a model, with its name if it comes from the hub. Raises CheckpointError."""
    index = fetch_index(weights)
    if index is not None and index.name == MODULAR_INDEX and not takes_modular:
        pipeline = modular_class_name(read_json(index))
        raise CheckpointError(f"{weights} is of a {pipeline}, which this family does not serve; give the model a name of its own")
    if (name := find_name(weights)) is None:
        if index is None:
            check_not_original(Path(weights))
        return Path(weights), None
    if index is None:
        raise _other_layout_error(weights, title=name.repository)
    parts = {*(part for part, kind in read_json(index).items() if _is_part(kind)), *UNLISTED_PARTS}
    configs = [
        file for file in name.sizes if file.partition("/")[0] in parts and file.endswith(METADATA_EXTENSIONS) and ".index." not in file
    ]
    folder = name.fetch(configs)
    name.fetch_notes((*LICENCE_FILES, "README.md"))
    return folder, name


def check_not_original(folder: Path) -> None:
    """Raise CheckpointError if a folder without an index has weights as their authors publish them: beside each other, not in parts."""
    with suppress(OSError):  # the folder's reader says why it cannot be read
        has_weights = any(list_matches(folder, f"*{ending}") for ending in (".safetensors", ".pth", ".pt", ".ckpt"))
        if has_weights and not list_matches(folder, "transformer*/config.json"):
            raise _other_layout_error(str(folder), title=repository_of(folder) or title_of(folder))


def _other_layout_error(weights: str, *, title: str) -> CheckpointError:
    twin = "" if title.lower().endswith("diffusers") else f", often called {title}-Diffusers"
    way_out = f"name the model in the layout of diffusers{twin}; `aiprod models` lists known ones"
    return CheckpointError(f"{weights} has no {INDEX}; {way_out}")


def _is_part(entry: object) -> bool:
    """Return whether an entry of an index is a part. A modular index may name its class only in a third item, with its source."""
    return isinstance(entry, list) and (entry[:1] != [None] or len(entry) > 2)


def open_part(weights: str, part: str) -> tuple[Path, HubName | None]:
    """Return a folder that has one part of a model, with its name if it comes from the hub. Raises CheckpointError."""
    config = f"{part}/config.json"
    name = find_name(weights)
    if not (is_file(Path(weights) / config) if name is None else config in name.sizes):
        raise CheckpointError(f"{weights} has no {config}; name the folder that holds {part}, here or as ORG/NAME")
    if name is None:
        check_weights(Path(weights) / part)
    return (Path(weights), None) if name is None else (name.fetch([config]), name)


def title_of(folder: Path) -> str:
    """Return the name of a folder; of one in the hub's cache, that of its repository."""
    return (
        folder.parents[1].name.rpartition("--")[2]
        if COMMIT.fullmatch(folder.name) and folder.parent.name == "snapshots"
        else folder.absolute().name
    )


def fetch_weights(name: HubName, *parts: str) -> None:
    """Fetch one variant of the weights of these parts, after one look at the disk for all. Raises CheckpointError."""
    name.fetch([file for part in parts for file in _weight_files(name, part)])


def _weight_files(name: HubName, part: str) -> list[str]:
    """Return the files of the first variant that is published, or the plain ones if they are here: those are loaded first."""
    variants = {variant: file for variant in VARIANTS if (file := _first_file(name, part, variant))}
    if not variants:
        raise CheckpointError(f"{name.repository} has no .safetensors weights of {part}; name a model that has them")
    if None in variants and (name.local_path / variants[None]).is_file():
        plain = _files_by(name, variants[None])
        if all((name.local_path / file).is_file() for file in plain):
            return plain
    return _files_by(name, next(iter(variants.values())))


def _first_file(name: HubName, part: str, variant: str | None) -> str | None:
    """Return a variant's index, or its only file; None if it is not published."""
    whole, *indexes = (f"{part}/{file}" for file in weight_names(stem_of(Path(part)), variant))
    return next((file for file in (*indexes, whole) if file in name.sizes), None)


def _files_by(name: HubName, first: str) -> list[str]:
    if not first.endswith(".json"):
        return [first]
    part = first.rpartition("/")[0]
    return [f"{part}/{shard}" for shard in sorted(set(read_index(name.fetch([first]) / first).values()))]
