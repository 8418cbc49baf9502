"""The tiny models at their published sizes: networks without weights, and folders whose files of weights are holes."""

import json
import math
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file
from torch import nn

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf.folder import stem_of
from aiprod_components.architectures.hf.outline import build_network
from aiprod_components.architectures.ltx2 import outline
from aiprod_components.architectures.modular.kinds import ECHO, H3
from aiprod_components.models.configs import shapes_in
from testbed.models import tiny_echo, tiny_h3
from testbed.models.sparse_wans import SPARSE, SparseWan
from testbed.models.tiny_ltx2 import make_folder

Sizes = Mapping[str, Any]  # where a config differs from the defaults of its class

T5 = {"d_model": 4096, "d_ff": 10240, "num_heads": 64, "num_layers": 24, "feed_forward_proj": "gated-gelu"}
UMT5 = T5 | {"vocab_size": 256_384}
BYT5 = T5 | {"d_model": 1472, "d_ff": 3584, "num_heads": 6, "num_layers": 12, "vocab_size": 1510}
CLIP = {"hidden_size": 768, "intermediate_size": 3072, "num_attention_heads": 12}
QWEN = {"hidden_size": 3584, "intermediate_size": 18_944, "num_hidden_layers": 28, "num_attention_heads": 28, "num_key_value_heads": 4}
QWEN |= {"rope_parameters": {"mrope_section": [16, 24, 24], "rope_type": "default", "rope_theta": 1e6}}
QWEN_VL = {"text_config": QWEN, "vision_config": {"hidden_size": 1280, "intermediate_size": 3420}}
QWEN_3 = {"hidden_size": 2560, "intermediate_size": 9728, "num_hidden_layers": 36, "num_key_value_heads": 8}
MISTRAL = {"tie_word_embeddings": False}
CLIP_EYES = {"hidden_size": 1280, "intermediate_size": 5120, "num_hidden_layers": 32, "num_attention_heads": 16, "patch_size": 14}
SIGLIP = {"hidden_size": 1152, "intermediate_size": 4304, "num_hidden_layers": 27, "num_attention_heads": 16}
SIGLIP |= {"image_size": 384, "patch_size": 14}
KLEIN = {"num_layers": 5, "num_single_layers": 20, "num_attention_heads": 24, "joint_attention_dim": 7680, "guidance_embeds": False}
FLUX_VAE = {"down_block_types": ["DownEncoderBlock2D"] * 4, "up_block_types": ["UpDecoderBlock2D"] * 4, "layers_per_block": 2}
FLUX_VAE |= {"block_out_channels": [128, 256, 512, 512], "latent_channels": 16, "sample_size": 1024, "shift_factor": 0.1159}
FLUX_VAE |= {"use_quant_conv": False, "use_post_quant_conv": False}
WAN_SMALL = {"num_attention_heads": 12, "num_layers": 30, "ffn_dim": 8960}
WAN_IMAGE = {"in_channels": 36, "image_dim": 1280, "added_kv_proj_dim": 5120}
WAN_5B = {"num_attention_heads": 24, "num_layers": 30, "ffn_dim": 14_336, "in_channels": 48, "out_channels": 48}
WAN_5B_VAE = {"base_dim": 160, "decoder_base_dim": 256, "z_dim": 48, "is_residual": True, "in_channels": 12, "out_channels": 12}
WAN_5B_VAE |= {"patch_size": 2, "scale_factor_spatial": 16, "latents_mean": [0.0] * 48, "latents_std": [1.0] * 48}
SKYREELS = {"num_attention_heads": 40, "num_layers": 40, "ffn_dim": 13_824}
COGVIDEOX = {"num_attention_heads": 48, "num_layers": 42, "use_rotary_positional_embeddings": True}
COGVIDEOX_1_5 = COGVIDEOX | {"patch_size_t": 2, "patch_bias": False, "sample_height": 96, "sample_width": 170, "sample_frames": 81}
KANDINSKY = {"model_dim": 1792, "ff_dim": 7168, "in_visual_dim": 16, "out_visual_dim": 16, "visual_cond": True}

Parts = Mapping[str, Sizes]  # those of a model that are not as large as the defaults of their classes
# How the names of tiny models begin -> their parts. The first that fits counts.
PUBLISHED: Mapping[str, Parts] = {
    "wan-2.2-5b": {"text_encoder": UMT5, "transformer": WAN_5B, "vae": WAN_5B_VAE},
    "wan-2.2-a14b-i2v": {"text_encoder": UMT5, "transformer": {"in_channels": 36}, "transformer_2": {"in_channels": 36}},
    "wan-2.1-i2v": {"text_encoder": UMT5, "transformer": WAN_IMAGE, "image_encoder": CLIP_EYES},
    "wan-flf2v": {"text_encoder": UMT5, "transformer": WAN_IMAGE | {"pos_embed_seq_len": 514}, "image_encoder": CLIP_EYES},
    "wan": {"text_encoder": UMT5},
    "hunyuan-video-1.5-i2v": {"text_encoder": QWEN, "text_encoder_2": BYT5, "image_encoder": SIGLIP},
    "hunyuan-video": {"text_encoder": QWEN, "text_encoder_2": BYT5, "transformer": {"task_type": "t2v"}},
    "qwen-image": {"text_encoder": QWEN_VL},
    "z-image": {"text_encoder": QWEN_3, "vae": FLUX_VAE},
    "flux-2-dev": {"text_encoder": MISTRAL},
    "flux-2-klein": {"text_encoder": QWEN_3 | {"tie_word_embeddings": True}, "transformer": KLEIN},
    "flux-dev": {"text_encoder": CLIP, "text_encoder_2": T5, "transformer": {"guidance_embeds": True}, "vae": FLUX_VAE},
    "flux": {"text_encoder": CLIP, "text_encoder_2": T5, "vae": FLUX_VAE},
    "ltx-video": {"text_encoder": T5},
    "skyreels-v2-i2v": {"text_encoder": UMT5, "transformer": SKYREELS | WAN_IMAGE, "image_encoder": CLIP_EYES},
    "skyreels": {"text_encoder": UMT5, "transformer": SKYREELS},
    "cogvideox-i2v": {"text_encoder": T5, "transformer": COGVIDEOX | {"in_channels": 32, "use_learned_positional_embeddings": True}},
    "cogvideox-1.5": {"text_encoder": T5, "transformer": COGVIDEOX_1_5},
    "cogvideox": {"text_encoder": T5, "transformer": COGVIDEOX},
    "mochi": {"text_encoder": T5},
    "kandinsky": {"text_encoder": QWEN_VL, "text_encoder_2": CLIP, "transformer": KANDINSKY},
}
# Short names of the catalogue -> the tiny model with their layout, and where their transformer differs from its row above.
NAMED: Mapping[str, tuple[str, Sizes]] = {
    "wan2.2-5b": ("wan-2.2-5b", {}),
    "wan2.2-t2v": ("wan-2.2-a14b", {}),
    "wan2.2-i2v": ("wan-2.2-a14b-i2v", {}),
    "wan2.1-1.3b": ("wan-2.1", WAN_SMALL),
    "wan2.1-14b": ("wan-2.1", {}),
    "wan2.1-i2v-480p": ("wan-2.1-i2v", {}),
    "wan2.1-i2v-720p": ("wan-2.1-i2v", {}),
    "wan2.1-flf2v": ("wan-flf2v", {}),
    "wan2.1-vace-1.3b": ("wan-vace", WAN_SMALL | {"vace_layers": list(range(0, 30, 2))}),
    "wan2.1-vace-14b": ("wan-vace", {}),
    "fastwan2.2-5b": ("wan-2.2-5b", {}),
    "fastwan2.1-t2v-1.3b": ("wan-vsa", WAN_SMALL),
    "fastwan2.1-t2v-14b": ("wan-vsa", {}),
    "turbowan2.1-t2v-1.3b": ("wan-sla", WAN_SMALL),
    "turbowan2.1-t2v-14b": ("wan-sla", {}),
    "turbowan2.2-i2v-a14b": ("wan-2.2-a14b-i2v-sla", {}),
    "hunyuan1.5-480p": ("hunyuan-video-1.5", {}),
    "hunyuan1.5-720p": ("hunyuan-video-1.5", {"target_size": 960}),
    "ltx-video": ("ltx-video-0.9.0", {}),
    "skyreels-v2": ("skyreels-v2", {}),
    "cogvideox-5b": ("cogvideox", {}),
    "mochi": ("mochi", {}),
    "kandinsky5-lite": ("kandinsky-5", {}),
    "qwen-image": ("qwen-image", {}),
    "z-image-turbo": ("z-image-turbo", {}),
    "flux.1-schnell": ("flux-schnell", {}),
    "flux.1-dev": ("flux-dev", {}),
    "flux.2-klein-4b": ("flux-2-klein", {}),
    "flux.2-dev": ("flux-2-dev", {}),
}
DISK_BLOCK = 4096  # bytes
NAMED_H3 = "minimax-h3"
NAMED_ECHO = "joyai-echo"
NAMED_LTX2 = ("ltx2.0", "ltx2.3", "ltx2.3-distilled")  # the sizes of 2.5 are not known apart from those of 2.3


def true_networks(model: str, family: DiffusersFamily, stage: str) -> list[nn.Module]:
    """Build the networks of a stage of the tiny `model`, whose family this is."""
    sizes, names = _parts_of(model), family.networks_of(stage)
    return [_build(family.parts[name], sizes.get(name, {})) if name in family.parts else family.outline(name) for name in names]


def bytes_in_bfloat16(networks: list[nn.Module]) -> int:
    return sum(2 * weight.numel() for network in networks for weight in network.parameters())


def write_true_model(name: str, folder: Path, *, tiny: Callable[[str], Path], **transformer: Any) -> Path:
    """Write the folder of a tiny model or a short name at its published size, but for `transformer`. `tiny` gives tiny models' folders."""
    if name in NAMED_LTX2:
        return _write_ltx2(name, folder)
    if name == NAMED_H3:
        return _write_h3(folder)
    if name == NAMED_ECHO:
        return _write_echo(folder)
    model, changed = NAMED.get(name, (name, {}))
    changed = {**changed, **transformer}
    shutil.copytree(tiny(model), folder, ignore=shutil.ignore_patterns("*.safetensors"))
    index = json.loads((folder / "model_index.json").read_text())
    for part in (config.parent for config in folder.glob("*/config.json")):
        sizes = {**_parts_of(model).get(part.name, {}), **(changed if part.name == "transformer" else {})}
        _write_part(_build(index[part.name], sizes), part, SPARSE.get(model) if part.name.startswith("transformer") else None)
    if model in SPARSE:
        SPARSE[model].write_configs(folder)
    if name.startswith("fastwan"):
        (folder / "model_index.json").write_text(json.dumps(index | {"_class_name": "WanDMDPipeline"}))
    for config in folder.glob("*/preprocessor_config.json"):
        side = json.loads((folder / "image_encoder/config.json").read_text())["image_size"]
        config.write_text(config.read_text().replace(": 32", f": {side}"))
    return folder


def write_true_lora(model: Path, file: Path, *, rank: int) -> None:
    """Write a LoRA without numbers for all linear layers in the blocks of a model's transformer."""
    shapes: dict[str, Sequence[int]] = {}
    for key, shape in shapes_in(next(model.glob("transformer/*.safetensors"))).items():
        if "blocks." in key and key.endswith(".weight") and len(shape) == 2:
            layer = f"transformer.{key.removesuffix('.weight')}"
            shapes[f"{layer}.lora_A.weight"] = (rank, shape[1])
            shapes[f"{layer}.lora_B.weight"] = (shape[0], rank)
    file.parent.mkdir(exist_ok=True)
    write_header(file, shapes)


def _write_ltx2(name: str, folder: Path) -> Path:
    """Write LTX-2 with all that two stages need. One layer stands for the distilled LoRA, which takes no memory once it is fused."""
    version, _, distilled = name.removeprefix("ltx").partition("-")
    make_folder(folder, version)
    for part, (library, kind, sizes) in outline.PUBLISHED[version].items():
        _write_part(_build((library, kind), sizes), folder / part)
    scheduler = folder / "scheduler/scheduler_config.json"
    scheduler.write_text(json.dumps(json.loads(scheduler.read_text()) | {"use_dynamic_shifting": not distilled}))
    layer = "diffusion_model.transformer_blocks.0.attn1.to_q"
    (folder / "loras").mkdir()
    factors = {f"{layer}.lora_A.weight": torch.zeros(1, 4096), f"{layer}.lora_B.weight": torch.zeros(4096, 1)}
    save_file(factors, folder / "loras/distilled.safetensors")
    return folder


def _write_h3(folder: Path) -> Path:
    tiny_h3.write_small_parts(folder)
    for part, kind in H3.networks.items():
        _write_part(_build(kind, tiny_h3.PUBLISHED.get(part, {})), folder / part)
    return folder


def _write_echo(folder: Path) -> Path:
    tiny_echo.write_small_parts(folder)
    for part, kind in ECHO.networks.items():
        _write_part(_build(kind, outline.PUBLISHED["2.3"][part][2]), folder / part)
    return folder


def _parts_of(model: str) -> Parts:
    return next(parts for start, parts in PUBLISHED.items() if model.startswith(start))


def _build(kind: tuple[str, str], sizes: Sizes) -> nn.Module:
    with torch.device("meta"):
        return build_network(*kind, config_values=sizes, dtype=torch.bfloat16)


def _write_part(network: Any, part: Path, sparse: SparseWan | None = None) -> None:
    """Write a network's config, and the header of its weights before a hole, which takes no room on the disk."""
    (network.save_config if hasattr(network, "save_config") else network.config.save_pretrained)(part)
    tied = dict(network.named_parameters(remove_duplicate=False)).keys() - dict(network.named_parameters()).keys()
    shapes = {key: tensor.shape for key, tensor in network.state_dict().items() if key not in tied}
    write_header(part / f"{stem_of(part)}.safetensors", shapes | (sparse.added_shapes(network.config) if sparse else {}))


def write_header(path: Path, shapes: Mapping[str, Sequence[int]]) -> None:
    header: dict[str, Any] = {}
    end = 0
    for key, shape in shapes.items():
        header[key] = {"dtype": "BF16", "shape": list(shape), "data_offsets": [end, end := end + 2 * math.prod(shape)]}
    text = json.dumps(header).encode()
    text += b" " * (-(8 + len(text)) % DISK_BLOCK)  # so that the first tensor is a hole too, which takes no main memory when it is read
    with path.open("wb") as file:
        file.write(len(text).to_bytes(8, "little") + text)
        file.truncate(file.tell() + end)
