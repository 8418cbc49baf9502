"""Give the servers one upscaler's file, and make the frames by which their use of it is checked."""

from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np
import torch
from einops import rearrange, repeat

from testbed.instruments.equal_work import SAME

SCALE = 4
FIELDS = {"enable_upscaling": True, "upscaling_scale": SCALE}  # SGLang's, which AIPROD takes too
LAST_GAIN = 0.2  # of the last layer, so that few pixels leave the range of colours


def has_spandrel() -> bool:
    return find_spec("spandrel") is not None


def write_upscaler(weights: Path) -> Path:
    """Return a file with the layout of Real-ESRGAN's `realesr-general-x4v3` and random weights, beside the model's folder."""
    file = weights.with_name("general-x4.pth")
    if not file.exists():
        torch.save({"params": _network().state_dict()}, file)
    return file


@torch.inference_mode()
def upscaled_references(frames: np.ndarray) -> dict[str, np.ndarray]:
    """Return what the upscaler makes of frames, and what a server would make without it."""
    network = _network()
    images = rearrange(torch.from_numpy(frames), "t h w c -> t 1 c h w") / 255
    enlarged = torch.cat([network(image) for image in images]).clamp(0, 1) * 255
    return {
        SAME: rearrange(enlarged, "t c h w -> t h w c").numpy(),
        "no upscaler": repeat(frames, "t h w c -> t (h y) (w x) c", y=SCALE, x=SCALE),
    }


def _network() -> Any:
    from spandrel.architectures.Compact import Compact  # pyright: ignore[reportMissingImports] - an extra that developers lack

    torch.manual_seed(0)
    network: Any = Compact(num_feat=64, num_conv=32, upscale=SCALE).eval()
    layers = [layer for layer in network.modules() if isinstance(layer, torch.nn.Conv2d)]
    for layer in layers:  # with torch's own initial weights, nothing of the image would reach the last layer
        torch.nn.init.kaiming_normal_(layer.weight, a=0.25)
    layers[-1].weight.data *= LAST_GAIN
    return network
