"""Load a `transformers` model with its tokenizer or processor from a local folder, without ever running code from that folder."""

import json
from collections.abc import Callable
from pathlib import Path
from pickle import UnpicklingError
from typing import Any

from safetensors import SafetensorError

from aiprod_components.errors import CheckpointError
from aiprod_components.files.file_changes import FileSnapshot
from aiprod_components.files.presence import is_dir, is_file
from aiprod_components.files.unfinished_downloads import check_download
from aiprod_components.models.tensor_file import TensorFile

Load = Callable[..., Any]  # a class's `from_pretrained`
# The errors that `transformers` raises for a damaged folder. UnpicklingError means that a pickle holds more than
# tensors, and is refused.
LOAD_ERRORS = (
    OSError,
    ValueError,
    TypeError,
    KeyError,
    AttributeError,
    ImportError,
    RuntimeError,
    SafetensorError,
    UnpicklingError,
    EOFError,
)
# Options for `from_pretrained`: download nothing, and run no code from the folder.
LOCAL_ONLY_OPTIONS: dict[str, Any] = {"local_files_only": True, "trust_remote_code": False}
# Weight files, in the order in which `transformers` looks for them. A sharded model has NAME.index.json instead of NAME.
WEIGHTS = ("model.safetensors", "pytorch_model.bin")


def load_pretrained(folder: Path, *, reader: Load, network: Any, what: str, option: str, unused: str = "") -> tuple[Any, Any]:
    """Load a folder's tokenizer, processor or config with `reader`, and its model with the class `network`. Return both.

    The model is in eval mode. The folder must have all its weights, except those whose names contain the string in `unused`.

    Raises CheckpointError. The arguments `option` and `what` are only for its message. `option` is the name of the
    setting that gave the folder, and `what` is the expected content, such as "a text encoder".
    """

    def refuse(why: str, kind: type[CheckpointError] = CheckpointError) -> CheckpointError:
        way_out = f"name a folder that `hf download` fetched, or leave {option} out"
        return kind(f"{option} {folder} is not {what} ({why})", hint=way_out)

    if not is_dir(folder):
        raise refuse("there is no such folder")
    try:
        companion = reader(folder, **LOCAL_ONLY_OPTIONS)  # the tokenizer, processor or config
        model, loading_info = load_unmapped(network, folder)
    except CheckpointError as error:
        raise refuse(error.problem, type(error)) from error
    except LOAD_ERRORS as error:
        raise refuse(first_sentence(error)) from error
    # `transformers` fills missing weights with random numbers, so refuse such a model.
    if missing := sorted(name for name in loading_info["missing_keys"] if not unused or unused not in name):
        raise refuse(f"its weights lack {', '.join(missing[:3])}")
    return companion, model.eval().requires_grad_(False)


def load_unmapped(network: Any, folder: Path, **options: Any) -> tuple[Any, Any]:
    """Load a model without memory-mapping its weights. Return it, and `transformers`' report of missing and unexpected keys.

    Raises CheckpointError, and any of `LOAD_ERRORS`.
    """
    import torch
    from transformers import AutoConfig, GenerationConfig

    options |= {**LOCAL_ONLY_OPTIONS, "output_loading_info": True}
    files = _list_weights(folder)
    for file in files:
        check_download(file)
    with FileSnapshot(files).reading():
        if not files or is_file(folder / "adapter_config.json"):
            return network.from_pretrained(folder, disable_mmap=True, **options)  # this holds each file in RAM twice for a moment
        config = AutoConfig.from_pretrained(folder, **LOCAL_ONLY_OPTIONS)
        weights = {key: tensor for file in files for key, tensor in _read_weights(file).items()}
    if hasattr(network, "from_config"):  # an Auto class, which takes no tensors, but knows the class that does
        with torch.device("meta"):
            outline = network.from_config(config, trust_remote_code=False)
        network = type(outline)
        config = outline.config
    loaded, report = network.from_pretrained(None, config=config, state_dict=weights, **options)
    if loaded.can_generate() and is_file(folder / "generation_config.json"):
        loaded.generation_config = GenerationConfig.from_pretrained(folder, local_files_only=True)
    return loaded, report


def _list_weights(folder: Path) -> list[Path]:
    for name in WEIGHTS:
        if is_file(folder / name):
            return [folder / name]
        if is_file(index := folder / f"{name}.index.json"):
            return [folder / shard for shard in sorted(set(json.loads(index.read_bytes())["weight_map"].values()))]
    return []


def _read_weights(file: Path) -> dict[str, Any]:
    from aiprod_components.models.torch_file import read_torch_file  # loads torch

    return TensorFile(file).read_all() if file.suffix == ".safetensors" else read_torch_file(file)


def first_sentence(error: Exception) -> str:
    """Return what is wrong, without the advice for programmers that `transformers` and torch add."""
    return " ".join(str(error).split()).partition(". ")[0][:200]
