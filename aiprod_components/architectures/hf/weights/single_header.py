"""Read from a checkpoint's header which tensors belong to a part of the model, and which of them stay quantized when loaded.

This is for single-file checkpoints, such as ComfyUI's, as opposed to diffusers folders. A part is one network, such as
the transformer or the VAE. Planning uses this module too, so it does not import torch.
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
# Other networks in ComfyUI's files, which are also ignored. LTX-2's text connectors are loaded from the model's diffusers
# folder instead. The vision and audio encoders of Gemma, the text encoder, are never used.
OTHER_NETWORKS = re.compile(r"_embeddings_connector\.|^(text_embedding_projection|vision_model|audio_model)\.")
# The weights inside a network's numbered blocks. Only these may stay quantized.
BLOCK_WEIGHT = re.compile(r"(blocks?|layers)\.\d+\..*\.weight$")
VAE_BLOCK_WEIGHT = re.compile(r"^decoder\.transformer_blocks\.\d+\..*\.weight$")  # MiniMax-H3's VAE decoder is a transformer
SCALE_BYTES = 4  # a quantized matrix has a scale for each row, and sometimes for each column; this is the size of one scale
NVFP4_BLOCK = 16  # in the 4-bit format NVFP4, this many values share one FP8 scale

Header = Mapping[str, Entry]  # a safetensors header: the dtype and shape of each tensor, by key
Shapes = Mapping[str, tuple[int, ...]]


@dataclass(frozen=True)
class FileAdapter:
    """Describes how to fit a single-file checkpoint to a part's network class, where diffusers' renaming of keys is not enough.

    - `reshape(network, shapes)` adapts the network, which has no weights yet, to the shapes in the file.
    - `rename(network, tensors, file)` returns the file's tensors as the network loads them. It may raise CheckpointError.
    - `unused` is a regex for the names of tensors to ignore.
    """

    reshape: Callable[[Any, Shapes], None] = lambda network, shapes: None
    rename: Callable[[Any, "dict[str, Tensor]", Path], "dict[str, Tensor]"] = lambda network, tensors, file: tensors
    unused: str | None = None


@dataclass(frozen=True)
class QuantizedSize:
    """The size of a weight that stays quantized."""

    elements: int
    nbytes: int  # including the scales


def select_keys(header: Header, part: str, form: FileAdapter | None = None) -> dict[str, str]:
    """Return the file's key for each tensor of a part, by the tensor's name within that part.

    For the part `vae`, an entry could be {"decoder.conv_in.weight": "vae.decoder.conv_in.weight"}.
    """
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
