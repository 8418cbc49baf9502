"""Read and check the metadata of a diffusers model folder: its configs, the headers of its weight files, and its licence.

These checks run whenever a server config is checked or a replica starts. To be fast, they never read the weights themselves.
A folder may also hold weights in other formats, so files that diffusers would not load are ignored.
"""

import json
import re
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.families.fingerprint import NamedFiles, files_below, files_in
from aiprod_components.files.presence import is_dir, is_file, list_matches
from aiprod_components.files.unfinished_downloads import check_download
from aiprod_components.hub.cache import are_of_two_versions
from aiprod_components.models.tensor_file import TensorFile

Config = dict[str, Any]

LICENCE_FILES = ("LICENSE", "LICENSE.txt", "LICENSE.md")  # the names that a licence file may have
UNKNOWN_LICENCE = "not said in the checkpoint's folder; see the terms under which it was published"

# The prefixes of weight file names, in transformers and in diffusers.
TRANSFORMERS_STEM = "model"
DIFFUSERS_STEM = "diffusion_pytorch_model"
# A "part" is a subfolder with one component, such as `vae`. The parts whose names begin with these prefixes are loaded
# by the transformers library.
TRANSFORMERS_PARTS = ("text_encoder", "image_encoder")

# The config file of each part that has no weights, by the prefix of the part's name.
CONFIG_FILES = {
    "tokenizer": "tokenizer_config.json",
    "scheduler": "scheduler_config.json",
    "guider": "guider_config.json",
    "image_processor": "preprocessor_config.json",
    "feature_extractor": "preprocessor_config.json",
}

# Quantized formats that diffusers cannot load. A format is recognized by the endings of its scale tensors' names.
# If several formats match, the error message names the first.
SCALED_FORMATS = {"NVFP4": (".weight_scale_2",), "scaled fp8": (".weight_scale", ".scale_weight", "scaled_fp8")}
PRECISIONS = ("F64", "F32", "F16", "BF16")  # accepted dtypes of weights; other dtypes hold quantized values, which a cast would corrupt
UNUSED_INTEGER_TENSORS = ("position_ids", "num_batches_tracked")  # integer tensors that no computation uses, so their dtype does not matter

# Patterns of files that are refused, because transformers would load them instead of a part's weights, or on top of them.
OVERRIDING_FILES = ("adapter_config.json", "shard-?????-model-*.safetensors")
GGUF = ".gguf"
# A hint at the end of several error messages: the model's arg `transformer` can name a single file, even a quantized one.
SINGLE_FILE_HINT = "for a transformer name the file as the family's arg transformer"
BYTE_ORDER_MARK = b"\xef\xbb\xbf"
# The JSON files that may begin with a byte order mark. The libraries refuse one in any other file.
FILES_ALLOWING_BOM = ("model_index.json", "scheduler_config.json")

# The endings of the files that affect results, and so count in a model's fingerprint.
HASHED_ENDINGS = (
    ".safetensors",
    ".json",
    ".model",
    ".jinja",
    ".tiktoken",
    "merges.txt",
    "vocab.txt",
)
# Config fields that do not affect results.
IGNORED_FIELDS = ("_diffusers_version", "_name_or_path", "transformers_version", "torch_dtype", "dtype")

JSON_TYPE_NAMES: dict[type, str] = {int: "a whole number", list: "a list", dict: "an object"}  # how error messages name JSON types


def read_json(file: Path) -> Config:
    """Read a JSON object. Raises CheckpointError when the file is missing or damaged."""
    check_download(file)
    try:
        content = file.read_bytes()
        if content.startswith(BYTE_ORDER_MARK) and file.name not in FILES_ALLOWING_BOM:
            raise CheckpointError(f"{file} begins with a byte order mark, which the libraries that load it refuse; save it without one")
        read = json.loads(content.decode("utf-8-sig"))
    except FileNotFoundError as error:
        raise CheckpointError(f"{file} is missing; fetch it") from error
    except (OSError, ValueError, RecursionError) as error:
        raise CheckpointError(f"{file} is damaged ({error})", hint=repair_hint(file)) from error
    if not isinstance(read, dict):
        raise CheckpointError(f"{file} is damaged (it is no JSON object)", hint=repair_hint(file))
    return read


def refuse_code(file: Path) -> None:
    """Raise CheckpointError for a config that names code in the model's folder."""
    if code := read_json(file).get("auto_map"):
        raise CheckpointError(f"{file} names code of its own (auto_map: {str(code)[:80]}), which is never run; fetch the official folder")


def open_weights(file: Path) -> TensorFile:
    """Open a safetensors file. Raises CheckpointError when it is cut off."""
    return TensorFile(file, fault="is damaged or cut off")


def read_shapes(file: Path) -> dict[str, tuple[int, ...]]:
    """Read the shape of every tensor from a file's header. Raises CheckpointError for a format that diffusers does not load."""
    tensors = open_weights(file)
    shapes = tensors.shapes
    for kind, endings in SCALED_FORMATS.items():
        if scale := next((name for name in shapes if name.endswith(endings)), None):
            way_out = "" if kind == "NVFP4" else f", or {SINGLE_FILE_HINT}"
            raise CheckpointError(
                f"{file} holds {kind} weights ({scale}), which diffusers does not load; fetch the bfloat16 weights{way_out}"
            )
    for name, entry in tensors.entries.items():
        if (precision := entry.dtype) not in PRECISIONS and name.rpartition(".")[2] not in UNUSED_INTEGER_TENSORS:
            raise CheckpointError(f"{file} holds {precision} weights ({name}), which mean nothing as they are; fetch the bfloat16 weights")
    return shapes


def stem_of(part: Path) -> str:
    """Return how the names of a part's weight files begin. A model of transformers that stands alone has its tokenizer beside them."""
    is_of_transformers = part.name.startswith(TRANSFORMERS_PARTS) or is_file(part / "tokenizer_config.json")
    return TRANSFORMERS_STEM if is_of_transformers else DIFFUSERS_STEM


def weight_variant(part: Path) -> str | None:
    """Return what the weights' names have before or after `.safetensors`, such as bf16, where there are none without it."""
    stem = stem_of(part)
    if is_file(part / f"{stem}.safetensors") or _is_whole(part / f"{stem}.safetensors.index.json"):
        return None
    named = re.compile(rf"{stem}(\.safetensors(\.index)?)?\.(?!index\.|safetensors\.)(?P<variant>\w+)\.(safetensors|json|index\.json)")
    found = {match["variant"] for path in part.glob(f"{stem}.*") if (match := named.fullmatch(path.name))}
    return min(found, default=None)


def _is_whole(index: Path) -> bool:
    """Return whether an index and all its files are there. A download that broke off may have left some beside another variant."""
    return is_file(index) and all(is_file(index.with_name(name)) for name in set(read_index(index).values()))


def weight_files(part: Path) -> list[Path]:
    """Return the files that diffusers loads a part's weights from. Raises CheckpointError when there are none."""
    whole = _single_file(part)
    index = _index(part)
    # Where both exist, transformers reads the single file, and diffusers follows the index.
    if is_file(whole) and (stem_of(part) == TRANSFORMERS_STEM or not is_file(index)):
        return [whole]
    if is_file(index):
        return [part / name for name in sorted(set(read_index(index).values()))]
    if other := min(part.glob("*.safetensors"), default=None):
        raise CheckpointError(f"{part} has {other.name}, but neither {whole.name} nor its index of parts, {index.name}; fetch that as well")
    if other := min(part.glob(f"*{GGUF}"), default=None):
        raise CheckpointError(f"{other} is a GGUF file; fetch the .safetensors files of {part.name}, or {SINGLE_FILE_HINT}")
    raise CheckpointError(f"{part} has no .safetensors file; fetch the weights of this part of the checkpoint")


def check_weights(part: Path) -> set[str]:
    """Return the names of a part's weights. Raises CheckpointError when its config or weights are missing, cut off or not loadable."""
    _check_config(part)
    files = weight_files(part)
    index = _index(part)
    if files == [_single_file(part)]:
        return set(read_shapes(files[0]))
    weight_map = read_index(index)
    for file in files:
        if not is_file(file):
            raise CheckpointError(f"{file} is missing, which {index.name} names; fetch it")
    if are_of_two_versions(files):
        raise CheckpointError(f"{part} has shards of two versions, since an update broke off; run `hf download` again to finish it")
    held = {file.name: read_shapes(file) for file in files}
    for key, name in weight_map.items():
        if key not in held[name]:
            raise CheckpointError(f"{part / name} has no {key}, which {index.name} says it has; fetch both again")
    return set(weight_map)


def describe_part(part: Path) -> tuple[Config, dict[str, tuple[int, ...]]]:
    """Return a part's config and the shapes of its weights. Raises CheckpointError like `check_weights`."""
    check_weights(part)
    return describe_config(part), shapes_of(part)


def describe_config(part: Path) -> Config:
    return {key: value for key, value in read_json(part / "config.json").items() if key not in IGNORED_FIELDS}


def shapes_of(part: Path) -> dict[str, tuple[int, ...]]:
    """Return the shapes of a part's weights, from all of its files."""
    return {key: shape for file in weight_files(part) for key, shape in read_shapes(file).items()}


def files_to_hash(folder: Path | None, *, replaced: Mapping[str, Path], loaded: Collection[str]) -> NamedFiles:
    """Return all files that a family's results depend on, by name. `replaced` are parts that come from other folders.

    Of weights only those count that the networks in `loaded` are read from: a folder may hold hundreds of gigabytes in other forms.
    LoRAs are left out: each call has the digests of its own.
    """
    files = {name: file for name, file in files_below("weights", folder, *HASHED_ENDINGS) if not name.startswith("weights/loras/")}
    for part, other in replaced.items():
        if not is_dir(other / part):  # a network of our own, in one file
            files |= files_in("weights", other, f"{part}.safetensors", f"{part}.json")
            continue
        files = {name: file for name, file in files.items() if not name.startswith(f"weights/{part}/")}
        files |= files_below(f"weights/{part}", other / part, *HASHED_ENDINGS)
    weights = {file for part in loaded if (place := replaced.get(part, folder)) for file in _loaded_files(place, part)}
    return [(name, file) for name, file in files.items() if file in weights or ".safetensors" not in file.name]


def _loaded_files(folder: Path, network: str) -> list[Path]:
    try:
        return weight_files(folder / network)
    except CheckpointError:  # one of our own, or one that is not there
        return [folder / f"{network}.safetensors"]


def check_tokenizer(folder: Path) -> None:
    """Raise CheckpointError when a file of the tokenizer is missing or damaged."""
    read_json(folder / "tokenizer_config.json")
    if is_file(folder / "tokenizer.json"):
        read_json(folder / "tokenizer.json")
    elif not is_file(folder / "tokenizer.model"):
        raise CheckpointError(f"{folder} has neither tokenizer.json nor tokenizer.model; fetch the folder tokenizer of this checkpoint")


def weight_names(stem: str, variant: str | None) -> tuple[str, ...]:
    """Return the name of a part's only file of weights, and those that an index of several can have. diffusers reads an older one too."""
    mark = f".{variant}" if variant else ""
    older = [f"{stem}.safetensors{mark}.index.json"] if stem == DIFFUSERS_STEM else []
    return f"{stem}{mark}.safetensors", f"{stem}.safetensors.index{mark}.json", *older


def _single_file(part: Path) -> Path:
    return part / weight_names(stem_of(part), weight_variant(part))[0]


def _index(part: Path) -> Path:
    files = [part / name for name in weight_names(stem_of(part), weight_variant(part))[1:]]
    return next((file for file in files if is_file(file)), files[0])


def read_index(index: Path) -> dict[str, str]:
    """Return which file beside the index holds each weight."""
    read = read_json(index)
    for key in ("weight_map", "metadata"):
        if not isinstance(read.get(key), dict):
            raise CheckpointError(f"{index} is damaged (it has no {key})", hint=repair_hint(index))
    weight_map = read["weight_map"]
    if not weight_map:
        raise CheckpointError(f"{index} is damaged (its weight_map is empty)", hint=repair_hint(index))
    for key, name in weight_map.items():
        if not isinstance(name, str) or Path(name).name != name:
            raise CheckpointError(
                f"{index} is damaged ({key} is in {repr(name)[:80]}, which is no file beside it)", hint=repair_hint(index)
            )
    return weight_map


def config_of(part: Path) -> Path:
    """Return the file with a part's config. Parts with weights have a config.json."""
    return part / next((file for kind, file in CONFIG_FILES.items() if part.name.startswith(kind)), "config.json")


def _check_config(part: Path) -> None:
    """Raise CheckpointError when a part's files make the libraries load other weights than those checked here."""
    config = read_json(part / "config.json")
    if config.get("quantization_config") is not None:
        raise CheckpointError(f"{part} holds quantized weights (quantization_config in config.json); fetch the bfloat16 weights")
    if config.get("transformers_weights") is not None:
        raise CheckpointError(f"{part / 'config.json'} names other weights (transformers_weights)", hint="take that out")
    if stem_of(part) == TRANSFORMERS_STEM and (
        other := min((path for name in OVERRIDING_FILES for path in list_matches(part, name)), default=None)
    ):
        raise CheckpointError(f"{other} would be loaded over the weights beside it; take it out of the folder")


def value_of[T](config: Config, key: str, *, kind: type[T], file: Path) -> T | None:
    """Return a value of `config`, which was read from `file`, or None without one. Raises CheckpointError for another type."""
    if key not in config:
        return None
    # In Python, True is an int.
    if not isinstance(value := config[key], kind) or isinstance(value, bool):
        raise CheckpointError(f"{file} is damaged ({key} is {repr(value)[:80]}, and not {JSON_TYPE_NAMES[kind]})", hint=repair_hint(file))
    return value


def licence_of(folder: Path) -> str:
    """Return the first line of the licence, or what the model card says, or where to look; printable and at most 200 characters."""
    return _printable(_read_licence(folder))[:200]


def _read_licence(folder: Path) -> str:
    for name in LICENCE_FILES:
        if is_file(folder / name):
            lines = (_printable(line).strip(" #") for line in (folder / name).read_text(errors="replace").splitlines())
            return next((line for line in lines if line), name)
    card = _front_matter(folder / "README.md")
    name = next((card[key] for key in ("license_name", "license") if card.get(key, "other") != "other"), None)
    link = card.get("license_link", "")
    return UNKNOWN_LICENCE if name is None else (f"{name} ({link})" if link.startswith("https://") else name)


def _printable(text: str) -> str:
    return "".join(character for character in text if character.isprintable())


def _front_matter(card: Path) -> dict[str, str]:
    """Read the plain fields between the two lines `---` at the start of a model card."""
    lines = card.read_text(errors="replace").splitlines() if is_file(card) else []
    if not lines or lines[0].strip() != "---":
        return {}
    fields: dict[str, str] = {}
    for line in lines[1:]:
        if line.strip() == "---":
            break
        key, _, value = line.partition(":")
        fields |= {key.strip(): text} if (text := value.strip().strip("'\"")) else {}
    return fields
