"""Work out from a single file's header which tensors belong to a part of the model, and which of them stay quantized.

Planning uses this too, so it does not import torch.
"""

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.models.tensor_file import Entry

if TYPE_CHECKING:
    from torch import Tensor

# The key prefixes of the transformer and the VAE in an all-in-one checkpoint.
TRANSFORMER_PREFIX = "model.diffusion_model."
VAE_PREFIX = "vae."
# Tensors to ignore: format markers, activation scales (activations are not quantized here), and an embedded tokenizer.
IGNORED_TENSORS = re.compile(r"(^|\.)(scaled_fp8|comfy_quant|scale_input|input_scale|spiece_model|tekken_model|tokenizer_json)$")
# Other networks in ComfyUI's files, also ignored: LTX-2's connectors, which come from the folder, and Gemma's unused encoders.
OTHER_NETWORKS = re.compile(r"_embeddings_connector\.|^(text_embedding_projection|vision_model|audio_model)\.")
# The weights inside a network's numbered blocks. Only these may stay quantized.
BLOCK_WEIGHT = re.compile(r"(blocks?|layers)\.\d+\..*\.weight$")
VAE_BLOCK_WEIGHT = re.compile(r"^decoder\.transformer_blocks\.\d+\..*\.weight$")  # MiniMax-H3's VAE decoder is a transformer
SCALE_BYTES = 4  # size of one row's or column's scale
NVFP4_BLOCK = 16  # values that share one FP8 scale

Header = Mapping[str, Entry]  # a safetensors header: the dtype and shape of each tensor, by key
Shapes = Mapping[str, tuple[int, ...]]


@dataclass(frozen=True)
class FileAdapter:
    """How a part's single files differ from its class, beyond what diffusers' renaming tables cover.

    - `reshape` adapts a network without weights to the shapes in the file.
    - `rename` takes that network, the file's tensors and its path, and returns the tensors to load. It may raise CheckpointError.
    - `unused` is a regex for the names of tensors to ignore.
    """

    reshape: Callable[[Any, Shapes], None] = lambda network, shapes: None
    rename: Callable[[Any, "dict[str, Tensor]", Path], "dict[str, Tensor]"] = lambda network, tensors, file: tensors
    unused: str | None = None


@dataclass(frozen=True)
class QuantizedSize:
    """A weight that stays quantized: its number of elements, and its size in bytes including scales."""

    numbers: int
    size: int


def select_keys(header: Header, part: str, form: FileAdapter | None = None) -> dict[str, str]:
    """Map the name of each weight and scale within a part, such as `vae`, to its key in the file."""
    prefix = VAE_PREFIX if part == "vae" else TRANSFORMER_PREFIX
    keys = [key for key in header if not IGNORED_TENSORS.search(key) and not OTHER_NETWORKS.search(key)]
    prefixed = [key for key in keys if key.startswith(prefix)]
    named = {key.removeprefix(prefix): key for key in sorted(prefixed or keys)}
    unused = form and form.unused
    return {name: key for name, key in named.items() if not (unused and re.search(unused, name))}


def find_quantized(header: Header, part: str, form: FileAdapter | None = None) -> dict[str, QuantizedSize]:
    """Return the weights that stay in int8 or NVFP4, by their keys.

    They are the matrices in the blocks of a transformer or a text encoder. The few other layers are
    widened while they are read: networks tie their weights, or cast inputs to their dtype.
    """
    pattern = VAE_BLOCK_WEIGHT if part.endswith("vae") else BLOCK_WEIGHT
    keys = [key for name, key in select_keys(header, part, form).items() if pattern.search(name)]
    return {key: _count(header, key) for key in keys if header[key].dtype in ("I8", "U8") and len(header[key].shape) == 2}


def _count(header: Header, key: str) -> QuantizedSize:
    rows, width = header[key].shape
    size = rows * (width + SCALE_BYTES)
    if header[key].dtype == "I8":
        return QuantizedSize(rows * width, size)
    numbers = 2 * rows * width
    of_inputs = header.get(f"{key.removesuffix('weight')}pre_quant_scale")
    column_scales = 0 if of_inputs is None else math.prod(of_inputs.shape)
    return QuantizedSize(numbers, size + numbers // NVFP4_BLOCK + SCALE_BYTES * column_scales)
