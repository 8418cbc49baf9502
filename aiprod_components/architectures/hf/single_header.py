"""Tell from a single file's header which tensors are a part's, and which of them stay in int8.

Planning uses this too, so it does not import torch.
"""

import re

from aiprod_components.models.tensor_file import TensorFile

# What stands before a network's names in a whole checkpoint, which has other networks too.
WHOLE, WHOLE_VAE = "model.diffusion_model.", "vae."
# Marks of the format, scales of activations, which stay wide here, and a tokenizer, which the folder has too.
NO_WEIGHTS = re.compile(r"(^|\.)(scaled_fp8|comfy_quant|scale_input|input_scale|spiece_model|tekken_model|tokenizer_json)$")
# ComfyUI's files hold these too: LTX-2's connectors, which come from the folder, and Gemma's unused encoders.
OTHER_NETWORKS = re.compile(r"_embeddings_connector\.|^(text_embedding_projection|vision_model|audio_model)\.")
BLOCK_WEIGHT = re.compile(r"(blocks?|layers)\.\d+\..*\.weight$")


def select_keys(file: TensorFile, part: str) -> dict[str, str]:
    """Return the file's keys of a part's weights and scales, by their names within that part."""
    prefix = WHOLE_VAE if part == "vae" else WHOLE
    keys = [key for key in file.entries if not NO_WEIGHTS.search(key) and not OTHER_NETWORKS.search(key)]
    prefixed = [key for key in keys if key.startswith(prefix)]
    return {key.removeprefix(prefix): key for key in sorted(prefixed or keys)}


def find_kept_int8(file: TensorFile, part: str) -> dict[str, tuple[int, ...]]:
    """Return the shapes of the weights that stay in int8, by their keys.

    They are the matrices in the blocks of a transformer or a text encoder. The few other layers are
    widened while they are read: networks tie their weights, or cast inputs to their dtype.
    """
    if part == "vae":
        return {}
    entries = {key: file.entries[key] for key in select_keys(file, part).values() if BLOCK_WEIGHT.search(key)}
    return {key: entry.shape for key, entry in entries.items() if entry.dtype == "I8" and len(entry.shape) == 2}
