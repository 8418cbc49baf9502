"""Preprocess images and videos into the patches that Qwen3-VL's vision encoder reads.

The processors in transformers need torchvision, and compute on the CPU. These replacements compute on the network's
device.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from PIL.Image import Image
from torch import Tensor
from torch.nn.functional import interpolate
from transformers import ProcessorMixin, Qwen2VLImageProcessorPil

from aiprod_components.architectures.hf.folder import read_json
from aiprod_components.devices.detection import CPU
from aiprod_components.files.presence import is_file

# The placeholder tokens that stand for an image or a video in a prompt.
IMAGE_TOKEN = "<|image_pad|>"
VIDEO_TOKEN = "<|video_pad|>"
# What Qwen3VLVideoProcessor assumes where its config says nothing.
VIDEO_DEFAULTS: Mapping[str, Any] = {
    # Despite their names, the "edges" are the min and max number of pixels in all frames of a clip together.
    "size": {"shortest_edge": 128 * 32**2, "longest_edge": 768 * 32**2},
    "image_mean": (0.5, 0.5, 0.5),
    "image_std": (0.5, 0.5, 0.5),
    "patch_size": 16,
    "temporal_patch_size": 2,
    "merge_size": 2,
}
Frames = UInt8[np.ndarray, "T H W 3"]


@dataclass(frozen=True)
class _Patcher:
    """Cuts frames into patches. The fields up to `merge_size` come from the processor's config (see `VIDEO_DEFAULTS`)."""

    size: Mapping[str, int]
    image_mean: Sequence[float]
    image_std: Sequence[float]
    patch_size: int
    temporal_patch_size: int
    merge_size: int
    device: torch.device
    dtype: torch.dtype

    def _patch_all(self, clips: Sequence[Frames], *, counted: Sequence[int]) -> tuple[Tensor, Tensor]:
        """Return the patches of all clips, and each clip's grid of patches (time, height, width). An image is a clip of one frame.

        Each clip is resized so that frames x height x width lies between the two limits in `size`.
        `counted` has the number of frames to use in that product, for each clip. A video's number is rounded up to a
        multiple of `temporal_patch_size`.
        """
        patches: list[Tensor] = []
        grids: list[tuple[int, int, int]] = []
        for clip, frames in zip(clips, counted, strict=True):
            height, width = self._sides(frames, clip.shape[1], clip.shape[2])
            groups = torch.from_numpy(clip).split(self.temporal_patch_size)
            patches += [self._patch(group.to(self.device), height=height, width=width) for group in groups]
            grids.append((len(groups), height // self.patch_size, width // self.patch_size))
        return torch.cat(patches), torch.tensor(grids, device=CPU)

    def _sides(self, frames: int, height: int, width: int) -> tuple[int, int]:
        """Return the nearest height and width in whole tokens at which the pixels are within `size`."""
        unit = self.patch_size * self.merge_size
        rows, columns = round(height / unit), round(width / unit)
        rounded = frames * rows * columns * unit**2
        if rounded > self.size["longest_edge"]:
            excess = math.sqrt(frames * height * width / self.size["longest_edge"])
            rows, columns = (max(math.floor(side / excess / unit), 1) for side in (height, width))
        elif rounded < self.size["shortest_edge"]:
            lack = math.sqrt(self.size["shortest_edge"] / (frames * height * width))
            rows, columns = (math.ceil(side * lack / unit) for side in (height, width))
        return rows * unit, columns * unit

    def _patch(self, group: UInt8[Tensor, "t H W 3"], *, height: int, width: int) -> Float[Tensor, "N D"]:
        """Patch the frames of one set of tokens. The last frame stands in for missing ones."""
        pixels = _resize(rearrange(group, "t h w c -> t c h w"), height=height, width=width).float()
        mean, deviation = (255 * pixels.new_tensor(each).view(3, 1, 1) for each in (self.image_mean, self.image_std))
        pixels = ((pixels - mean) / deviation).to(self.dtype)
        pixels = torch.cat([pixels, pixels[-1:].expand(self.temporal_patch_size - len(pixels), -1, -1, -1)])
        sizes = {"a": self.merge_size, "b": self.merge_size, "y": self.patch_size, "x": self.patch_size}
        return rearrange(pixels, "t c (h a y) (w b x) -> (h w a b) (c t y x)", **sizes)


class ImagePatcher(_Patcher):
    def __call__(self, images: Sequence[Image], **_: object) -> dict[str, Tensor]:
        patches, grids = self._patch_all([np.array(each)[None] for each in images], counted=[1] * len(images))
        return {"pixel_values": patches, "image_grid_thw": grids}


class VideoPatcher(_Patcher):
    def __call__(self, videos: Sequence[Frames], **_: object) -> dict[str, Tensor]:
        padded = [len(each) + -len(each) % self.temporal_patch_size for each in videos]
        patches, grids = self._patch_all(videos, counted=padded)
        return {"pixel_values_videos": patches, "video_grid_thw": grids}


class VisionProcessor(ProcessorMixin):
    """What blocks use of Qwen3VLProcessor, with the settings of its folder."""

    def __init__(self, tokenizer: Any) -> None:
        super().__init__(tokenizer)
        self.image_token_id, self.video_token_id = tokenizer.convert_tokens_to_ids([IMAGE_TOKEN, VIDEO_TOKEN])

    def read_settings(self, folder: Path, *, device: torch.device, dtype: torch.dtype) -> None:
        of_images = Qwen2VLImageProcessorPil.from_pretrained(folder, local_files_only=True).to_dict()
        of_videos = {**VIDEO_DEFAULTS, **{name: value for name, value in _video_config(folder).items() if value is not None}}
        self.image_processor = ImagePatcher(**{name: of_images[name] for name in VIDEO_DEFAULTS}, device=device, dtype=dtype)
        self.video_processor = VideoPatcher(**{name: of_videos[name] for name in VIDEO_DEFAULTS}, device=device, dtype=dtype)


def _video_config(folder: Path) -> Mapping[str, Any]:
    """Read the first of the three places where transformers looks for it."""
    whole = folder / "processor_config.json"
    own = folder / "video_preprocessor_config.json"
    if is_file(whole) and (nested := read_json(whole).get("video_processor")):
        return nested
    return read_json(own if is_file(own) else folder / "preprocessor_config.json")


def _resize(frames: UInt8[Tensor, "t 3 H W"], *, height: int, width: int) -> Tensor:
    if frames.shape[2:] == (height, width):
        return frames
    if frames.device == CPU:
        return interpolate(frames, (height, width), mode="bicubic", antialias=True)
    return interpolate(frames.float(), (height, width), mode="bicubic", antialias=True).clamp(0, 255).round()  # no kernel takes bytes
