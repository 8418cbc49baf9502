"""Load ComfyUI's single-file checkpoints of MiniMax-H3 into the networks of diffusers and transformers.

The functions here are the hooks of a `FileAdapter`. Some change a network's layers to match the file, and others
rename the file's tensors. The adapter fixes their signatures, so some arguments are unused.
"""

from pathlib import Path
from typing import Any

import torch
from einops import rearrange
from torch import Tensor, nn

from aiprod_components.architectures.hf.weights.single_header import FileAdapter, Shapes
from aiprod_components.architectures.modular.distillation import GATE_LAYER
from aiprod_components.architectures.modular.h3_pruned import prune
from aiprod_components.errors import CheckpointError
from aiprod_components.lora.layers import rename

Tensors = dict[str, Any]  # a file's tensors by name; each is read only when it is needed

# A "pruned" checkpoint is smaller, because it has low-rank modulation layers and looks its timestep embeddings up in a
# table (see `h3_pruned.py`). These are the table's names in the file and in our network.
FILE_TABLE_KEY = "adaln_t_table"
NETWORK_TABLE_KEY = "time_embedder.table"
USED_ENCODER_LAYERS = 50  # H3 uses the text encoder's hidden state after this many layers, without a final norm
# Regex replacements from ComfyUI's tensor names to those of the libraries: for the text encoder, and for the VAE.
ENCODER_NAMES = {r"^model\.(?=embed_tokens\.|layers\.)": "model.language_model.", r"^visual\.": "model.visual."}
VAE_NAMES = {
    r"^encoder\.down\.(\d+)\.block\.": r"encoder.down_blocks.\1.resnets.",
    r"^encoder\.down\.(\d+)\.downsample\.": r"encoder.down_blocks.\1.downsamplers.0.",
    r"\.nin_shortcut\.": ".conv_shortcut.",
    r"^decoder\.x_embedder\.": "decoder.proj_in.",
    r"\.to_out\.(?=weight|bias)": ".to_out.0.",
    r"\.ff\.w1\.": ".ff.net.0.proj.",
    r"\.ff\.w2\.": ".ff.net.2.",
}
LATENT_STATISTICS = ("latents_mean", "latents_std")  # tensors in ComfyUI's VAE files that diffusers has in the config
BFLOAT16_TOLERANCE = 2**-8  # how far a file's statistics may differ from the config's (relative), due to BF16 rounding


def _prune_by_table(transformer: Any, shapes: Shapes) -> None:
    """Give the transformer the layers of a pruned checkpoint, if the file has a timestep table."""
    table_shape = shapes.get(FILE_TABLE_KEY, ())  # (number of timesteps, size of each embedding)
    if len(table_shape) == 2 and table_shape[0] > 1:
        prune(transformer, points=table_shape[0], rank=table_shape[1])


def _rename_table(transformer: Any, tensors: Tensors, file: Path) -> Tensors:
    """Rename only the timestep table, which diffusers' renaming would refuse."""
    return {NETWORK_TABLE_KEY if key == FILE_TABLE_KEY else key: tensor for key, tensor in tensors.items()}


def _stack_heads(transformer: Any, tensors: Tensors, file: Path) -> Tensors:
    """Rename the timestep table, and reorder the rows of each `qkv_proj` weight.

    The file has the rows head by head: q1 k1 v1 q2 k2 v2. The result has them in the order q1 q2 k1 k2 v1 v2.
    """
    heads = transformer.config.num_attention_heads
    named = _rename_table(transformer, tensors, file)
    for key, tensor in named.items():
        if key.endswith(".qkv_proj.weight") and tensor.ndim and len(tensor) % (3 * heads) == 0:
            named[key] = tensor.index_select(0, _rows_by_kind(len(tensor), heads).flatten())
    return named


def _truncate_encoder(encoder: Any, shapes: Shapes) -> None:
    """Cut the language model to the layers that ComfyUI's files have. Without the final norm, its output is what H3 uses."""
    language_model = encoder.model.language_model
    del language_model.layers[USED_ENCODER_LAYERS:]
    language_model.norm = nn.Identity()
    encoder.lm_head = nn.Identity()


def _rename_encoder(encoder: Any, tensors: Tensors, file: Path) -> Tensors:
    return {rename(key, ENCODER_NAMES): tensor for key, tensor in tensors.items()}


def _name_vae(vae: Any, tensors: Tensors, file: Path) -> Tensors:
    heads = vae.config.decoder_num_attention_heads
    named: Tensors = {}
    for key, tensor in _drop_statistics(vae, tensors, file).items():
        name = rename(key, VAE_NAMES)
        if ".to_qkv." in key and tensor.ndim and len(tensor) % (3 * heads) == 0:
            pieces = zip(("to_q", "to_k", "to_v"), _split_heads(tensor, heads), strict=True)
            named |= {name.replace("to_qkv", own): piece for own, piece in pieces}
        elif ".ff.w1." in key and tensor.ndim:  # the gate comes first, and in diffusers last
            named[name] = torch.cat(tensor.chunk(2)[::-1])
        else:
            named[name] = tensor
    return named


def _split_heads(joined: Tensor, heads: int) -> list[Tensor]:
    """Return the rows of queries, keys and values, which alternate head by head."""
    return [joined.index_select(0, each) for each in _rows_by_kind(len(joined), heads)]


def _rows_by_kind(count: int, heads: int) -> Tensor:
    return rearrange(torch.arange(count), "(head kind row) -> kind (head row)", head=heads, kind=3)


def _fold_weight_norms(vae: nn.Module, shapes: Shapes) -> None:
    """Give a convolution a plain weight where the file has one, instead of its direction and length."""
    for path, layer in vae.named_modules():
        if hasattr(layer, "weight_g") and f"{path}.weight" in shapes:
            nn.utils.remove_weight_norm(layer)
    vae.requires_grad_(False)


def _drop_statistics(vae: Any, tensors: Tensors, file: Path) -> Tensors:
    """Return all but the latents' statistics, which the blocks take from the config. Raises CheckpointError if they differ."""
    for name in tensors.keys() & LATENT_STATISTICS:
        stored = tensors[name].read().float().flatten()
        expected = torch.tensor(vae.config[name], dtype=torch.float32)
        if stored.shape != expected.shape or not torch.allclose(stored, expected, rtol=BFLOAT16_TOLERANCE):
            raise CheckpointError(f"{file} has another {name} than this part's config.json; name the file of this VAE, or leave it out")
    return {key: tensor for key, tensor in tensors.items() if key not in LATENT_STATISTICS}


_LATER_LAYERS = "|".join(map(str, range(USED_ENCODER_LAYERS, 64)))
FORMS = {
    "text_encoder": FileAdapter(
        _truncate_encoder,
        _rename_encoder,
        unused=rf"^(lm_head|model\.(language_model\.)?(norm|layers\.({_LATER_LAYERS})))\.",
    ),
    "vae": FileAdapter(rename=_name_vae, unused=r"^decoder\.mask_token$"),
    "audio_vae": FileAdapter(_fold_weight_norms, _drop_statistics),
}


def file_adapter_of(name: str, *, is_interleaved: bool, drops_gates: bool) -> FileAdapter | None:
    """Return the form of a network's single files."""
    if not name.startswith("transformer"):
        return FORMS.get(name)
    return FileAdapter(_prune_by_table, _stack_heads if is_interleaved else _rename_table, unused=GATE_LAYER if drops_gates else None)
