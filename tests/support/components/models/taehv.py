"""Files with the layout of TAEHV's published ones, narrower and with random weights."""

import zlib

import numpy as np
import torch
from safetensors.torch import save_file

from aiprod_components.models.tiny_decoder import read_tiny_decoder

WIDTHS = (128, 16, 8, 12)
PUBLISHED_WIDTHS = {"base": (256, 128, 64, 64), "wide": (1024, 512, 256, 64), "super": (512, 256, 128, 64)}
# A file's name -> its form, the channels of its latents, its patch, and how many frames each level makes of one.
FILES = {
    "taew2_1": ("base", 16, 1, (1, 2, 2)),
    "taew2_2": ("base", 48, 2, (1, 2, 2)),
    "taew2_2_super": ("super", 48, 2, (1, 2, 2)),
    "taeltx2_3": ("base", 128, 4, (2, 2, 2)),
    "taeltx2_3_wide": ("wide", 128, 4, (2, 2, 2)),
    "taeh3": ("base", 24, 2, (1, 2, 2)),
    "miniature": ("super", 64, 2, (1, 2, 2)),
}


def noise(name, *shape):
    """Draw the same numbers for a name with every version of numpy and torch."""
    return torch.from_numpy(np.random.RandomState(zlib.crc32(name.encode())).standard_normal(shape).astype("float32"))


def taehv_tensors(name, *, widths=WIDTHS):
    form, channels, patch, factors = FILES[name]
    tensors = {"encoder.0.weight": torch.zeros(64, 3 * patch**2, 3, 3)}

    def add(layer, made, given, side, *, bias=True):
        tensors[f"decoder.{layer}.weight"] = (noise(str(layer), made, given, side, side) / (given * side**2) ** 0.5).half()
        if bias:
            tensors[f"decoder.{layer}.bias"] = (0.1 * noise(f"bias {layer}", made)).half()

    add(0, widths[0], channels, 1, bias=False) if form == "super" else add(1, widths[0], channels, 3)
    for level, (n, following, factor) in enumerate(zip(widths, widths[1:], factors, strict=False)):
        first = 1 + 7 * level if form == "super" else 3 + 6 * level
        layers = {
            "base": [(0, n, 2 * n, 3), (2, n, n, 3), (4, n, n, 3)],
            "wide": [(0, n, 2 * n, 1), (2, n, min(n, 64), 3), (4, n, n, 1), (6, n, min(n, 64), 3)],
            "super": [(0, 2 * n, 1, 7), (1, 4 * n, 2 * n, 1), (3, n, 4 * n, 1)],
        }
        for block in range(first, first + 3):
            for number, *shape in layers[form]:
                add(f"{block}.conv.{number}", *shape, bias=form != "super" or number == 1)
        if form == "super":
            add(first + 3, 4 * following, n, 3)
            add(f"{first + 6}.conv", factor * following, following, 1, bias=False)
        else:
            add(f"{first + 4}.conv", factor * n, n, 1, bias=False)
            add(first + 5, following, n, 3, bias=False)
    add(22, 3 * patch**2, widths[-1], 3)
    tensors["decoder.22.weight"] *= 0.1  # so that few pixels are clipped
    tensors["decoder.22.bias"] += 0.5
    return tensors


def write_taehv(folder, name, *, ending=".safetensors", widths=WIDTHS):
    file = folder / f"{name}{ending}"
    (save_file if ending == ".safetensors" else torch.save)(taehv_tensors(name, widths=widths), file)
    return str(file)


@torch.inference_mode()
def decoded_whole(family, latents):
    """Return the frames of normalized latents as bytes, T H W 3, decoded in one piece."""
    frames = read_tiny_decoder(family.tiny_decoder, family.tiny_decoder_format)(latents)
    return (frames[0].clamp(0, 1) * 255).round().byte().movedim(0, -1)


def differ_by_rounding(frames, expected):
    return frames.shape == expected.shape and (frames.int() - expected.int()).abs().max() <= 1
