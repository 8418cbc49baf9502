"""Name and arrange the weights of a tiny MiniMax-H3 as ComfyUI's files do."""

import re

import torch
import torch.nn.functional as F
from diffusers import MiniMaxH3Transformer3DModel
from einops import rearrange
from safetensors.torch import load_file

from aiprod_components.architectures.hf.folder import read_json
from aiprod_components.lora.layers import rename

POINTS, RANK = 1025, 8  # of the published tables
TRANSFORMER = {
    r"(transformer|refiner)_blocks": "blocks",
    r"ff\.net\.0\.proj": "mlp.fc1",
    r"ff\.net\.2": "mlp.fc2",
    r"to_q\.": "qkv_proj.",
    r"to_out\.0": "out_proj",
    r"norm_([qk])": r"\1_norm",
    r"^proj_in": "video_patch_proj",
    r"^audio_proj_in": "audio_patch_proj",
    r"^context_embedder": "condition_proj",
    r"^norm_out\.norm": "final_layer.norm",
    r"^norm_out\.linear": "final_layer.adaln_proj.linear",
    r"^proj_out": "final_layer.video_out",
    r"^audio_proj_out": "final_layer.audio_out",
    r"linear_1": "proj_in",
    r"linear_2": "proj_out",
}
VAE = {
    r"down_blocks": "down",
    r"resnets": "block",
    r"downsamplers\.0": "downsample",
    r"conv_shortcut": "nin_shortcut",
    r"proj_in": "x_embedder",
    r"to_q\.": "to_qkv.",
    r"to_out\.0": "to_out",
    r"net\.0\.proj": "w1",
    r"net\.2": "w2",
}


def _weights(part):
    (file,) = part.glob("*.safetensors")
    return load_file(file)


def _joined(weights, *, groups):
    """Join queries, keys and values within so many groups of rows, and put the gates of feed-forwards first."""
    for key in list(weights):
        if ".to_q." in key:
            three = [weights.pop(key.replace("to_q", each)) for each in ("to_q", "to_k", "to_v")]
            weights[key] = rearrange(three, "kind (group row) ... -> (group kind row) ...", group=groups).contiguous()
        if ".net.0.proj." in key:
            weights[key] = weights[key].roll(len(weights[key]) // 2, 0)
    return weights


def _statistics(part):
    config = read_json(part / "config.json")
    return {name: torch.tensor(config[name]).half() for name in ("latents_mean", "latents_std")}


def transformer_weights(part):
    weights = {rename(key, TRANSFORMER): weight for key, weight in _joined(_weights(part), groups=1).items()}
    return weights | {"rope.inv_freq": torch.ones(4)}


@torch.no_grad()
def pruned_weights(part):
    """Replace the embedding of times by its main components, which lose next to nothing."""
    whole = MiniMaxH3Transformer3DModel.from_pretrained(part)
    curve = F.silu(whole.time_embedder(whole.time_proj(torch.linspace(0, 1, POINTS))))
    mean = curve.mean(0)
    basis = torch.linalg.svd(curve - mean, full_matrices=False).Vh[:RANK].T
    weights = {key: weight for key, weight in transformer_weights(part).items() if not key.startswith("time_embedder.")}
    for layer in [key.removesuffix(".weight") for key in weights if key.endswith("adaln_proj.linear.weight")]:
        weights[f"{layer}.bias"] += weights[f"{layer}.weight"] @ mean
        weights[f"{layer}.weight"] = weights[f"{layer}.weight"] @ basis
    return weights | {"adaln_t_table": (curve - mean) @ basis}


def is_in_int8(key):
    """Return whether the published files of transformers and of the VAE have this weight in int8."""
    return re.match(r"(decoder\.transformer_)?blocks\.\d+\.(attn|mlp|ff)\.", key) is not None


def encoder_weights(part):
    names = {r"^model\.language_model\.": "model.", r"^model\.visual\.": "visual."}
    weights = {rename(key, names): weight for key, weight in _weights(part).items()}
    return {key: weight for key, weight in weights.items() if not re.match(r"lm_head|model\.norm|model\.layers\.5\d", key)}


def vae_weights(part):
    heads = read_json(part / "config.json")["decoder_num_attention_heads"]
    weights = {rename(key, VAE): weight for key, weight in _joined(_weights(part), groups=heads).items()}
    return weights | _statistics(part) | {"decoder.mask_token": torch.zeros(1, 1, 16)}


def audio_vae_weights(part):
    weights = _weights(part)
    for name in [key.removesuffix("_g") for key in weights if key.endswith("weight_g")]:
        direction = weights.pop(f"{name}_v")
        weights[name] = weights.pop(f"{name}_g") * direction / direction.norm(dim=(1, 2), keepdim=True)
    return weights | _statistics(part)
