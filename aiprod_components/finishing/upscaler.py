"""Define the stage that enlarges frames with a network such as Real-ESRGAN. The library spandrel recognizes it by its weights.

A frame is enlarged in tiles, so the network's memory does not grow with the frame. Each tile is run with a margin of the
pixels around it, and neighbouring tiles are blended where they overlap. So no seam shows, even if the network sees far.
"""

from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.errors import CheckpointError, NumericalError
from aiprod_components.finishing import UpscalingOptions
from aiprod_components.models.checkpoint import read_weights_only
from aiprod_components.models.tensor_file import TensorFile
from aiprod_components.models.tiling import blend_weights, tiles_along
from aiprod_components.stages.plugin_stage import StageCall

Image = Float[Tensor, "1 3 H W"]  # with values from 0 to 1

# In pixels of the frame before it is enlarged.
TILE = 512
OVERLAP = 32
MARGIN = 16


class Upscaler:
    """The stage of the plugin `upscaling`."""

    def __init__(self, options: UpscalingOptions, device: torch.device) -> None:
        self._network = _load(options.weights)
        self._dtype = torch.float16 if device.type != "cpu" and self._network.supports_half else torch.float32
        self._network.to(device, self._dtype).eval()
        self._module = self._network.model.to(memory_format=torch.channels_last)  # as an attribute, offloading finds its weights

    def run(self, pieces: Iterator[Tensor], call: StageCall) -> Iterator[UInt8[Tensor, "1 H W 3"]]:
        size = (call.result.height, call.result.width)
        for frame in (frame for piece in pieces for frame in piece):
            enlarged = self._enlarge(rearrange(frame, "h w c -> 1 c h w").to(self._dtype) / 255)
            if not enlarged.sum().isfinite():
                raise NumericalError("the upscaling network has overflowed; have the operator choose another")
            if enlarged.shape[2:] != size:  # a network has one factor, usually 4
                enlarged = F.interpolate(enlarged, size=size, mode="bicubic", antialias=True)
            yield rearrange(enlarged.mul_(255).round_().clamp_(0, 255).byte(), "1 c h w -> 1 h w c")

    def _enlarge(self, image: Image) -> Float[Tensor, "1 3 Y X"]:
        scale: int = self._network.scale
        height, width = image.shape[2:]
        enlarged = torch.zeros(1, 3, scale * height, scale * width, device=image.device)
        for (rows, down), (columns, across) in product(_tiles(height, scale), _tiles(width, scale)):
            top = max(rows.start - MARGIN, 0)
            left = max(columns.start - MARGIN, 0)
            tile = self._network(image[..., top : rows.stop + MARGIN, left : columns.stop + MARGIN])
            inner = tile[..., _scaled(rows, scale, origin=top), _scaled(columns, scale, origin=left)]
            weights = down.to(image.device).outer(across.to(image.device))
            enlarged[..., _scaled(rows, scale), _scaled(columns, scale)].addcmul_(inner, weights)
        return enlarged


def _tiles(length: int, scale: int) -> list[tuple[slice, Tensor]]:
    """Return the tiles along one side, each with the weights by which its enlarged pixels are blended."""
    tiles = tiles_along(length, tile=TILE, overlap=OVERLAP)
    return list(zip(tiles, blend_weights(tiles, scale=scale), strict=True))


def _scaled(span: slice, scale: int, *, origin: int = 0) -> slice:
    return slice(scale * (span.start - origin), scale * (span.stop - origin))


def _load(file: Path) -> Any:
    """Load a network that makes RGB images larger. Raises CheckpointError.

    spandrel's own reader is not used, since it runs the code in a TorchScript file.
    """
    import spandrel  # pyright: ignore[reportMissingImports] - an extra that needs torchvision, which developers do not have

    stored = TensorFile(file).read_all() if file.suffix == ".safetensors" else read_weights_only(file)
    way_out = "name the .pth or .safetensors file of an upscaler, such as RealESRGAN_x4plus.pth"
    try:
        network = spandrel.ModelLoader().load_from_state_dict(spandrel.canonicalize_state_dict(stored or {}))
    except spandrel.UnsupportedModelError as error:
        raise CheckpointError(f"{file} holds no weights of a network that spandrel knows", hint=way_out) from error
    except (RuntimeError, KeyError) as error:
        raise CheckpointError(f"{file} lacks some weights of its network, or has others", hint=way_out) from error
    if network.purpose != "SR" or (network.input_channels, network.output_channels) != (3, 3):
        raise CheckpointError(f"{file} holds a {network.architecture.name} that does not enlarge RGB images", hint=way_out)
    return network
