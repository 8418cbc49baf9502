"""Convert a single-file checkpoint of LTX-2, version 2.0, into a diffusers folder.

A model has several parts, such as the transformer and the VAE. Diffusers can translate the file's weight names into
its own, but only for version 2.0, and only for some parts. The other parts are copied from an existing diffusers
folder, which the parameter `base` names. If the file holds a copied part too, the part's weights must be equal in both.
"""

import hashlib
import json
import re
import shutil
import stat
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import torch
from safetensors import safe_open
from torch import Tensor

from aiprod_components.architectures.hf.family import is_installed
from aiprod_components.architectures.hf.folder import LICENCE_FILES, check_tokenizer, check_weights, read_json, read_shapes, weight_files
from aiprod_components.architectures.ltx2.folder import CLASSES, OPTIONAL_PARTS, PARTS, check_folder, detect_version
from aiprod_components.architectures.ltx2.options import VARIANTS
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.extras import install_command
from aiprod_components.files.file_changes import FileSnapshot
from aiprod_components.files.presence import exists, is_dir, is_file
from aiprod_components.files.user_files import replacing

# The parts that diffusers can translate, each with its class and its key prefix in a single file.
TRANSLATED_PARTS = {
    "transformer": ("LTX2VideoTransformer3DModel", "model.diffusion_model."),
    "vae": ("AutoencoderKLLTX2Video", "vae."),
    "audio_vae": ("AutoencoderKLLTX2Audio", "audio_vae."),
}
# The parts that diffusers cannot translate, each with a regex for its keys in a single file.
# They are copied from the base folder, after a check that the file has the same weights.
COMPARED_PARTS = {"connectors": re.compile(r"(video|audio)_embeddings_connector\."), "vocoder": re.compile(r"^vocoder\.")}
# Further files that are copied from the base folder, if it has them.
OTHER_FILES = ("model_index.json", "README.md", *LICENCE_FILES)

# What to write into the scheduler's config for each variant: "dev" is the guided model, and "distilled" the few-step
# one. A folder's variant is later detected from these values.
SCHEDULER_CONFIGS: dict[str, dict[str, Any]] = {
    "dev": {"use_dynamic_shifting": True, "shift_terminal": 0.1},
    "distilled": {"use_dynamic_shifting": False, "shift_terminal": None},
}
DIFFUSERS_SCRIPT = "scripts/convert_ltx2_to_diffusers.py of huggingface/diffusers"  # what errors suggest for later versions

ReportProgress = Callable[[str, int, int], None]
"""A progress callback. It gets the name of the current part, the bytes that are done, and the total bytes."""


def convert_file(
    source: Path, folder: Path, *, base: Path | None, variant: str | None, version: str | None, watch: ReportProgress
) -> list[str]:
    """Convert the checkpoint `source` into `folder`, and return the lines to show the user.

    Without `variant`, the file's name decides the variant. If `version` is given, the file must be of that LTX-2 version.
    Raises the same errors as `convert`.
    """
    chosen_variant = variant or _variant_in(source.stem)
    tensor_names = list(read_shapes(source))
    file_version = version_of_names(tensor_names)
    if None not in (version, file_version) and version != file_version:
        raise InvalidRequestError(f"{source} is of LTX-2 {file_version}, not {version}; leave out --version", field="version")
    convert(source, folder, base=base, variant=chosen_variant, watch=watch)
    lines = [f"{folder}: LTX-2 {file_version}, {chosen_variant}; serve it with args: {{name: ltx2, weights: {folder}}}"]
    lora_file = folder / "loras" / "distilled.safetensors"
    if chosen_variant == "dev" and not lora_file.is_file():
        lines.append(f"its refiner needs the distilled LoRA at {lora_file}")
    return lines


def _variant_in(name: str) -> str:
    """Return dev or distilled from a file's name. Raises InvalidRequestError if it has neither or both."""
    named_variants = [variant for variant in VARIANTS if variant in name.lower()]
    if len(named_variants) != 1:
        raise InvalidRequestError(f"the name {name} does not say whether it is distilled; add --variant dev or distilled", field="variant")
    return named_variants[0]


def convert(source: Path, folder: Path, *, base: Path | None, variant: str, watch: ReportProgress) -> None:
    """Write `folder` completely or not at all; weights keep their precision.

    Raises InvalidRequestError for arguments that can be corrected, CheckpointError for files that cannot be converted.
    """
    if not is_installed("diffusers"):
        raise CheckpointError(f"converting needs diffusers; install it with: {install_command('diffusers')}")
    if variant not in VARIANTS:
        raise InvalidRequestError(f"variant {variant!r} is unknown; the variants are {', '.join(VARIANTS)}", field="variant")
    _check_free(folder)
    if not folder.absolute().parent.is_dir():
        raise InvalidRequestError(f"folder {folder.parent} does not exist; make it first", field="folder")
    if base is not None and base.resolve() in folder.resolve().parents:
        raise InvalidRequestError(f"{folder} is inside of {base}, which it is made from; name a folder outside of it", field="folder")
    names = list(read_shapes(source))
    check_version(source, names)
    translated = {
        part: own for part, (_, prefix) in TRANSLATED_PARTS.items() if (own := [name for name in names if name.startswith(prefix)])
    }
    base = _check_base(base, source=source, taken=[name for name in PARTS if name not in translated])
    sizes = {part: _size(base / part) for part in (*PARTS, "loras") if part not in translated} | _sizes(source, translated)
    if (free := shutil.disk_usage(folder.absolute().parent).free) < (needed := sum(sizes.values())):
        raise InvalidRequestError(f"{folder} needs {needed / 1e9:.1f} GB, and {free / 1e9:.1f} GB are free; make room", field="folder")
    for part, pattern in COMPARED_PARTS.items():
        _check_same(source, [name for name in names if pattern.search(name)], folder=base / part)

    seen = FileSnapshot([source, *(file for part in PARTS for file in (base / part).glob("*.safetensors"))])
    with replacing(folder) as made:
        done = 0
        made.mkdir()
        for part, size in sizes.items():
            watch(part, done, needed)
            if part in translated:
                _translate(source, translated[part], part=part, base=base, made=made)
            elif is_dir(base / part):
                _copy(base / part, made / part)
            done += size
            watch(part, done, needed)
        for name in OTHER_FILES:
            if is_file(base / name):
                shutil.copyfile(base / name, made / name)
        scheduler = made / "scheduler" / "scheduler_config.json"
        scheduler.write_text(json.dumps(read_json(scheduler) | SCHEDULER_CONFIGS[variant], indent=2) + "\n", encoding="utf-8")
        seen.check()
        check_folder(made)
        _check_free(folder)  # somebody may have made it meanwhile


def _check_free(folder: Path) -> None:
    if exists(folder) or folder.is_symlink():
        raise InvalidRequestError(f"{folder} is there already and stays as it is; name a folder that is not", field="folder")


def _copy(part: Path, made: Path) -> None:
    """Copy a part without its permissions: the source may be read-only, the copy must be writable."""
    shutil.copytree(part, made, copy_function=shutil.copyfile)
    for folder in (made, *(path for path in made.rglob("*") if path.is_dir())):
        folder.chmod(folder.stat().st_mode | stat.S_IRWXU)


def version_of_names(names: list[str]) -> str | None:
    """Tell LTX-2's version by the names in a single file (None: it holds no transformer of LTX-2)."""
    _, prefix = TRANSLATED_PARTS["transformer"]
    transformer = {name.removeprefix(prefix) for name in names if name.startswith(prefix)}
    if not any(name.startswith("av_ca_") for name in transformer):
        return None
    if any(name.startswith("caption_projection.") for name in transformer):
        return "2.0"
    return "2.3" if "transformer_blocks.0.ff.net.0.proj.bias" in transformer else "2.5"


def check_version(source: Path, names: list[str]) -> None:
    """Raise CheckpointError unless the file is of LTX-2 2.0."""
    version = version_of_names(names)
    if version is None:
        raise CheckpointError(f"{source} holds no transformer of LTX-2 under its original names; name a whole checkpoint of LTX-2 2.0")
    if version != "2.0":
        raise CheckpointError(
            f"{source} is of LTX-2 {version}, and the diffusers package translates the names of 2.0 alone; "
            f"convert it with {DIFFUSERS_SCRIPT} (--version {version}), or fetch the diffusers folder of {version}"
        )


def _check_base(base: Path | None, *, source: Path, taken: list[str]) -> Path:
    if base is None:
        raise InvalidRequestError(f"{source} lacks {', '.join(taken)}; say --from FOLDER that has them", field="from")
    if not (base / "model_index.json").is_file():
        raise CheckpointError(f"{base} has no model_index.json, so it is no diffusers folder; name one of LTX-2 2.0")
    if (version := detect_version(base / "transformer").name) != "2.0":
        raise CheckpointError(f"{base} is of LTX-2 {version}, and {source} of 2.0; name a diffusers folder of LTX-2 2.0")
    for name in taken:
        if name in OPTIONAL_PARTS and not is_dir(base / name):
            continue
        if not (base / name).is_dir():
            raise CheckpointError(f"{base} has no folder {name}, nor has {source}; fetch that part of the folder as well")
        if name in CLASSES:
            check_weights(base / name)
    read_json(base / "scheduler" / "scheduler_config.json")
    check_tokenizer(base / "tokenizer")
    for name in TRANSLATED_PARTS:
        read_json(base / name / "config.json")
    return base


def _check_same(source: Path, names: list[str], *, folder: Path) -> None:
    """Raise CheckpointError unless the folder holds all these tensors of the file, under whatever names."""
    there = {_digest(tensor) for file in weight_files(folder) for _, tensor in _read(file)} if names else set[bytes]()
    if other := next((name for name, tensor in _read(source, names) if _digest(tensor) not in there), None):
        raise CheckpointError(
            f"{folder} is of another checkpoint than {source}, whose {other} it has not; convert the file with {DIFFUSERS_SCRIPT}"
        )


def _digest(tensor: Tensor) -> bytes:
    """Hash shape and values, independently of the stored precision."""
    values = tensor.to(torch.bfloat16).flatten().view(torch.uint8)
    return hashlib.sha256(repr(tuple(tensor.shape)).encode() + values.numpy().tobytes()).digest()


def _read(file: Path, names: list[str] | None = None) -> Iterator[tuple[str, Tensor]]:
    """Yield the tensors of these names (None: all). They are mapped, so that a part need not fit into RAM."""
    with safe_open(file, "pt") as tensors:
        for name in tensors.keys() if names is None else names:
            yield name, tensors.get_tensor(name)


def _translate(source: Path, names: list[str], *, part: str, base: Path, made: Path) -> None:
    """Write the folder of a part. Raises CheckpointError unless the file holds exactly the weights that the part's config describes."""
    kind, _ = TRANSLATED_PARTS[part]
    config = read_json(base / part / "config.json")
    with torch.device("meta"):
        network = getattr(import_module("diffusers"), kind).from_config(config)
    # Not `from_single_file`: the audio VAE has none, and the others ignore weights that are missing.
    tables = import_module("diffusers.loaders.single_file_model").SINGLE_FILE_LOADABLE_CLASSES
    weights = tables[kind]["checkpoint_mapping_fn"](checkpoint=dict(_read(source, names)), config=config)
    try:
        network.load_state_dict(weights, strict=True, assign=True)
    except RuntimeError as error:
        reason = " ".join(str(error).split())[:400]
        raise CheckpointError(
            f"the {part} in {source} is not what {base / part / 'config.json'} describes ({reason}); name the folder of this checkpoint"
        ) from error
    network.save_pretrained(made / part)


def _sizes(source: Path, translated: dict[str, list[str]]) -> dict[str, int]:
    """Estimate the bytes of each translated part by its fraction of the names, for the progress bar."""
    whole = source.stat().st_size
    names = sum(map(len, translated.values()))
    return {part: whole * len(own) // names for part, own in translated.items()}


def _size(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())
