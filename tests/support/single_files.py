"""Write weights as people download them: in scaled float8, int8 and NVFP4 as ComfyUI does, and in GGUF by that format's own library."""

import json
import math
import re

import gguf
import torch
from safetensors.torch import save_file

E2M1 = torch.tensor([0, 0.5, 1, 1.5, 2, 3, 4, 6, 0, -0.5, -1, -1.5, -2, -3, -4, -6])


def is_large(key, weight):
    return weight.ndim == 2 and key.endswith(".weight") and "block" in key


def write_scaled(file, weights, *, scale="scale_weight"):
    tensors = {"scaled_fp8": torch.zeros(2, dtype=torch.float8_e4m3fn)}
    for key, weight in weights.items():
        tensors[key] = weight.clone()
        if is_large(key, weight):
            tensors[key.removesuffix("weight") + scale] = size = weight.abs().max().float() / 448
            tensors[key] = (weight / size).to(torch.float8_e4m3fn)
    save_file(tensors, file)
    return str(file)


def rotate(weight, group):
    """Apply ConvRot without its matrix: along each base-4 digit of a column, half the sum less the opposite number."""
    stride = 1
    while stride < group:
        fours = weight.reshape(-1, 4, stride)
        weight = (fours.sum(1, keepdim=True) / 2 - fours.flip(1)).reshape(weight.shape)
        stride *= 4
    return weight


def mark(**fields):
    return torch.tensor(list(json.dumps({"format": "int8_tensorwise"} | fields).encode()), dtype=torch.uint8)


def write_int8(folder, weights, is_chosen=lambda key: True):
    """Write the chosen matrices in int8, each with the largest group that fits. Return that file, and one with what it stands for."""
    narrow, wide = dict(weights), dict(weights)
    for key, weight in weights.items():
        if weight.ndim == 2 and key.endswith(".weight") and is_chosen(key):
            group = next(each for each in (256, 64, 16, 4, 1) if weight.shape[1] % each == 0)
            rotated = rotate(weight, group)
            scale = rotated.abs().amax(1, keepdim=True).clamp(min=1e-12) / 127
            narrow |= {key: (rotated / scale).round().to(torch.int8), f"{key}_scale": scale}
            narrow[key.removesuffix("weight") + "comfy_quant"] = mark(convrot=group > 1, convrot_groupsize=group)
            wide[key] = rotate(narrow[key].float(), group) * scale
    return _write_pair(folder, "int8", narrow, wide)


def nvfp4_layer(weight, *, awq):
    """Return the tensors of a layer in NVFP4 by their own names, and the weight that they stand for."""
    rows, columns = weight.shape
    of_inputs = torch.linspace(0.5, 2, columns).bfloat16() if awq else torch.ones(columns)
    blocks = (weight / of_inputs).view(rows, -1, 16)
    overall = blocks.abs().max() / (6 * 448)
    scales = (blocks.abs().amax(2, keepdim=True) / (6 * overall)).to(torch.float8_e4m3fn)
    sizes = scales.float() * overall
    codes = ((blocks / sizes)[..., None] - E2M1).abs().argmin(-1)
    # Where cuBLAS wants the scale of each block: tiles of 128 rows and 4 blocks, in which rows that are 32 apart lie together.
    tiled = torch.zeros(math.ceil(rows / 128) * 128, math.ceil(columns / 64) * 4, dtype=torch.uint8)
    row, block = torch.arange(rows)[:, None], torch.arange(columns // 16)
    tile = row // 128 * (tiled.shape[1] // 4) + block // 4
    tiled.view(-1)[tile * 512 + row % 32 * 16 + row % 128 // 32 * 4 + block % 4] = scales[..., 0].view(torch.uint8)
    tensors = {
        "weight": (16 * codes[..., ::2] + codes[..., 1::2]).flatten(1).to(torch.uint8),
        "weight_scale": tiled.view(torch.float8_e4m3fn),
        "weight_scale_2": overall,
        "comfy_quant": mark(format="nvfp4", full_precision_matrix_mult=True),
    }
    return tensors | ({"pre_quant_scale": of_inputs} if awq else {}), (E2M1[codes] * sizes).flatten(1) * of_inputs


def write_nvfp4(folder, weights):
    """Write the matrices of blocks in NVFP4, some with AWQ's scales. Return that file, and one with what it stands for."""
    narrow, wide = dict(weights), dict(weights)
    for key, weight in weights.items():
        if re.match(r"(model\.layers|blocks)\.\d+\..*\.weight", key) and weight.ndim == 2 and weight.shape[1] % 16 == 0:
            tensors, wide[key] = nvfp4_layer(weight, awq=".o_proj." in key or ".down_proj." in key)
            narrow |= {key.removesuffix("weight") + name: each for name, each in tensors.items()}
    return _write_pair(folder, "nvfp4", narrow, wide)


def _write_pair(folder, name, narrow, wide):
    folder.mkdir(exist_ok=True)
    save_file(narrow, folder / f"{name}.safetensors")
    save_file(wide, folder / "wide.safetensors")
    return str(folder / f"{name}.safetensors"), str(folder / "wide.safetensors")


def write_gguf(file, weights):
    writer, kind = gguf.GGUFWriter(file, "wan"), gguf.GGMLQuantizationType.Q8_0
    for key, weight in weights.items():
        if is_large(key, weight) and not weight.shape[1] % 32:
            writer.add_tensor(key, gguf.quantize(weight.float().numpy(), kind), raw_dtype=kind)
        else:
            writer.add_tensor(key, weight.float().numpy())
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()
    return str(file)
