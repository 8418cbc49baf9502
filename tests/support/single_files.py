"""Write weights as people download them: in scaled float8 and int8 as ComfyUI does, and in GGUF by that format's own library."""

import json

import gguf
import torch
from safetensors.torch import save_file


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


def write_int8(folder, weights):
    """Write all matrices in int8, each with the largest group that fits. Return that file, and one with what it stands for."""
    narrow, wide = dict(weights), dict(weights)
    for key, weight in weights.items():
        if weight.ndim == 2 and key.endswith(".weight"):
            group = next(each for each in (256, 64, 16, 4, 1) if weight.shape[1] % each == 0)
            rotated = rotate(weight, group)
            scale = rotated.abs().amax(1, keepdim=True).clamp(min=1e-12) / 127
            narrow |= {key: (rotated / scale).round().to(torch.int8), f"{key}_scale": scale}
            narrow[key.removesuffix("weight") + "comfy_quant"] = mark(convrot=group > 1, convrot_groupsize=group)
            wide[key] = rotate(narrow[key].float(), group) * scale
    folder.mkdir(exist_ok=True)
    save_file(narrow, folder / "int8.safetensors")
    save_file(wide, folder / "wide.safetensors")
    return str(folder / "int8.safetensors"), str(folder / "wide.safetensors")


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
