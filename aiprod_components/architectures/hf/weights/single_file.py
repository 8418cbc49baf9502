"""Load one part of a model, such as its transformer, from a single weights file and the part's config.

The tensors may have their original names or diffusers' names. The file may be in scaled FP8, INT8, NVFP4 or GGUF.
A file with missing or extra tensors is refused. Diffusers' own loader is not that strict: it ignores tensors that it
does not know, such as quantization scales, and the network then computes nonsense.
"""

import re
from collections.abc import Collection, Mapping
from importlib import import_module
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.folder import GGUF, open_weights, read_json
from aiprod_components.architectures.hf.networks import UNUSED_GATE_LAYERS, network_class
from aiprod_components.architectures.hf.weights.gguf_file import read_gguf
from aiprod_components.architectures.hf.weights.quantized_formats import QuantizedReader
from aiprod_components.architectures.hf.weights.single_header import TRANSFORMER_PREFIX, FileAdapter, find_quantized, select_keys
from aiprod_components.architectures.hf.weights.weight_sources import Extension, LazyNetwork, build_empty, open_encoder
from aiprod_components.errors import CheckpointError
from aiprod_components.models.lazy_tensors import LazyTensor, open_lazily

SCALE_NAMES = ("scale_weight", "weight_scale")  # the names that a layer's scale tensor has in scaled FP8 files
LANGUAGE_MODEL_PREFIXES = ("model.embed_tokens.", "model.layers.", "model.norm.")  # key prefixes of a language model, as ComfyUI names them
# Diffusers has a table for most network classes that translates the original tensor names into diffusers' names.
# Each key here is a class without such a table. Its value is another class, whose table fits.
BORROWED_NAME_TABLES = {"AutoencoderKLQwenImage": "AutoencoderKLWan"}
# Renamings that diffusers' tables lack for the blocks of Wan 2.2's VAE. They are applied before the table.
WAN_VAE_RENAMINGS = {
    r"(down|up)samples\.(\d+)\.\1samples\.\d+\.(resample|time_conv)": r"\1_blocks.\2.\1sampler.\3",
    r"(down|up)samples\.(\d+)\.\1samples": r"\1_blocks.\2.resnets",
    r"(resnets\.\d+)\.residual\.0": r"\1.norm1",
    r"(resnets\.\d+)\.residual\.2": r"\1.conv1",
    r"(resnets\.\d+)\.residual\.3": r"\1.norm2",
    r"(resnets\.\d+)\.residual\.6": r"\1.conv2",
    r"(resnets\.\d+)\.shortcut": r"\1.conv_shortcut",
}
# Renamings that diffusers' tables lack for LTX-2.3 and later. They are applied after the table.
LTX2_RENAMINGS = {
    r"prompt_adaln_single\.": "prompt_adaln.",
    r"up_blocks\.7\.": "up_blocks.3.upsamplers.0.",
    r"up_blocks\.8\.": "up_blocks.3.",
}
# Tensor names that reveal an unsupported kind of file, each with its error message.
UNSUPPORTED_TENSORS = {
    r"^decoder\.conv_in_x_t\.": "has LTX-2.5's diffusion decoder, which is not served; "
    "name ltx-2.5-video-vae-conv-bf16.safetensors, or leave vae out",
}


def open_single_file(
    file: Path,
    part: Path,
    kind: tuple[str, str],
    *,
    dtype: torch.dtype,
    used_submodule: str | None = None,
    extension: Extension | None = None,
    form: FileAdapter | None = None,
) -> LazyNetwork:
    """Open a safetensors file lazily. Raises CheckpointError unless the file fits the network's config.

    - `part` is the folder with that config, such as the model's `transformer` folder.
    - `kind` is the network's library and class name, such as ("diffusers", "AutoencoderKLWan").
    - `used_submodule` names the only submodule whose weights are needed, if the others are unused.
    - `extension` adds layers that the class lacks.
    - `form` adapts the network's shapes and the tensors' names, where the file differs from the class in other ways.
    """
    tensors: dict[str, Any] = _open_scaled(file, part.name, form, dtype=dtype)
    for pattern, error in UNSUPPORTED_TENSORS.items():
        if any(re.search(pattern, key) for key in tensors):
            raise CheckpointError(f"{file} {error}")
    if kind[0] == "transformers" and form is None:
        return open_encoder(
            _nest_language_model(tensors, used_submodule), part, kind, path=file, dtype=dtype, used_submodule=used_submodule
        )
    network = build_empty(part, kind, dtype=dtype)
    if form is not None:
        form.reshape(network, {key: tuple(tensor.shape) for key, tensor in tensors.items()})
        tensors = form.rename(network, tensors, file)
    return LazyNetwork(network, _fitted(tensors, network, file, part, extension))


def _nest_language_model[T: Tensor](tensors: dict[str, T], used_submodule: str | None) -> dict[str, T]:
    """Return a language model in ComfyUI's names as the module `used_submodule` of a multimodal one, and other tensors as they are."""
    own = [key for key in tensors if key.startswith(LANGUAGE_MODEL_PREFIXES)]
    if used_submodule is None or not own:
        return tensors
    return {f"model.{used_submodule}.{key.removeprefix('model.')}": tensors[key] for key in own}


def load_gguf(file: Path, part: Path, kind: tuple[str, str], *, dtype: torch.dtype, extension: Extension | None = None) -> nn.Module:
    """Load a transformer for inference, which stays quantized. Raises CheckpointError unless the file fits the config in `part`."""
    from diffusers.quantizers.quantization_config import GGUFQuantizationConfig

    stored = {key.removeprefix(TRANSFORMER_PREFIX): tensor for key, tensor in read_gguf(file).items()}
    empty = build_empty(part, kind, dtype=dtype)
    known = set(empty.state_dict())
    tensors = _fitted(stored, empty, file, part, extension)
    added = {key: tensors.pop(key) for key in tensors.keys() - known}
    options = {"quantization_config": GGUFQuantizationConfig(compute_dtype=dtype), "dtype": dtype, "local_files_only": True}
    network = network_class(*kind).from_single_file(tensors, config=str(part), **options)
    for path in sorted({key.rpartition(".")[0] for key in added}):
        network.set_submodule(path, _linear_of_gguf(added[f"{path}.weight"], added[f"{path}.bias"], dtype=dtype))
    return network.eval().requires_grad_(False)


def _linear_of_gguf(weight: Any, bias: Tensor, *, dtype: torch.dtype) -> nn.Linear:
    from diffusers.quantizers.gguf.utils import GGUFLinear, dequantize_gguf_tensor

    if hasattr(weight, "quant_shape"):
        layer = GGUFLinear(*reversed(weight.quant_shape), compute_dtype=dtype, device="meta")
        layer.weight = weight
    else:
        layer = nn.Linear(weight.shape[1], weight.shape[0], device="meta")
        layer.weight = nn.Parameter(weight.to(dtype))
    layer.bias = nn.Parameter(dequantize_gguf_tensor(bias).to(dtype))
    return layer


def _fitted[T: Tensor](tensors: dict[str, T], network: nn.Module, file: Path, part: Path, extension: Extension | None) -> dict[str, T]:
    """Return a file's tensors under the network's names. Raises CheckpointError unless they are its weights."""
    named = _translate(tensors, file, part, type(network).__name__, known=network.state_dict())
    if extension is not None:
        named = extension.add_for_loading(network, named)
    expected = network.state_dict()
    tensors = {key: tensor for key, tensor in named.items() if key in expected or not UNUSED_GATE_LAYERS.search(key)}
    if error := _misfit({key: tuple(getattr(each, "quant_shape", each.shape)) for key, each in tensors.items()}, expected):
        raise CheckpointError(
            f"{file} {error}; name a file of this model's {part.name}, in bfloat16, float16, float8, scaled float8, int8, NVFP4 or GGUF"
        )
    return tensors


def read_directly(file: Path, keys: Collection[str]) -> dict[str, Tensor] | None:
    """Read some tensors without loading the network. None: the file does not have them all under these names."""
    if file.suffix == GGUF:
        return None
    stored = open_weights(file)
    return {key: stored.read(key) for key in keys} if stored.entries.keys() >= set(keys) else None


def _open_scaled(file: Path, part: str, form: FileAdapter | None, *, dtype: torch.dtype) -> dict[str, LazyTensor]:
    """Open the weights, each multiplied by its scale if it has one. A scale that is not used so stays, and is refused as unknown."""
    opened = open_weights(file)
    stored = open_lazily(opened)
    keys = select_keys(opened.entries, part, form)
    stay_quantized = find_quantized(opened.entries, part, form)
    reader = QuantizedReader(opened, dtype=dtype)
    for key in keys.values():
        if key.endswith(".weight") and not stored[key].is_floating_point():
            quantized: Any = reader.open(key, stored)
            stored[key] = quantized if key in stay_quantized else quantized.to(dtype)  # which drops the codes
    tensors: dict[str, Any] = {name: stored[key] for name, key in keys.items() if key in stored}
    for key in [key for key in tensors if key.endswith(".weight")]:
        weight = tensors[key]
        for name in (key.removesuffix("weight") + ending for ending in SCALE_NAMES):
            if name in tensors and tensors[name].numel() in (1, len(weight)):
                weight = (weight.float() * tensors.pop(name).float().reshape(-1, *[1] * (weight.ndim - 1))).to(dtype)
        tensors[key] = weight
    if unused := next((key for key in tensors if key.rpartition(".")[2].startswith(SCALE_NAMES)), None):
        raise CheckpointError(
            f"{file} holds {unused}, a scale for blocks of a weight; name a file with one for each weight or row, or GGUF"
        )
    return {key: tensor.to(dtype) if tensor.itemsize == 1 and tensor.is_floating_point() else tensor for key, tensor in tensors.items()}


def _translate[T: Tensor](tensors: dict[str, T], file: Path, part: Path, kind: str, *, known: Mapping[str, Tensor]) -> dict[str, T]:
    tables = import_module("diffusers.loaders.single_file_model").SINGLE_FILE_LOADABLE_CLASSES
    if known.keys() <= tensors.keys() or (table := tables.get(BORROWED_NAME_TABLES.get(kind, kind))) is None:
        return tensors
    if kind == "AutoencoderKLWan":
        tensors = _renamed(tensors, WAN_VAE_RENAMINGS)
    originals = set(tensors)
    try:
        named = table["checkpoint_mapping_fn"](checkpoint=tensors, config=read_json(part / "config.json"))
    except Exception as error:  # it raises anything for names that it does not expect
        raise CheckpointError(f"{file} is no {kind} ({type(error).__name__}: {str(error)[:200]}); name a file of this model") from error
    named = _renamed(named, LTX2_RENAMINGS)
    # The tables take out what they translate, all but those that only rename.
    return named if tensors.keys() & originals == originals else {**tensors, **named}


def _renamed[T: Tensor](tensors: dict[str, T], names: Mapping[str, str]) -> dict[str, T]:
    for theirs, ours in names.items():
        tensors = {re.sub(theirs, ours, key): tensor for key, tensor in tensors.items()}
    return tensors


def _misfit(shapes: Mapping[str, tuple[int, ...]], expected: Mapping[str, Tensor]) -> str | None:
    if unknown := sorted(shapes.keys() - expected.keys()):
        return f"holds {unknown[0]} ({len(unknown)} in all), for which the network has no place"
    if missing := sorted(expected.keys() - shapes.keys()):
        return f"lacks {missing[0]} ({len(missing)} in all)"
    key = next((key for key, shape in shapes.items() if shape != expected[key].shape), None)
    return key and f"holds {key} as {'x'.join(map(str, shapes[key]))}, and the network as {'x'.join(map(str, expected[key].shape))}"
