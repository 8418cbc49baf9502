"""Encode the pictures and the video that a request gives, as a model's own pipeline does."""

from typing import Any, cast

import numpy as np
import torch
from PIL import Image, ImageOps

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_parts
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline
from aiprod_components.architectures.diffusers.wan_encoder import WanEncoder
from aiprod_components.architectures.diffusers.wan_layers import WAN_VAE
from aiprod_components.calls import EncodeFirstFrame
from aiprod_components.media.footage import read_footage
from aiprod_components.media.pictures import as_picture, read_picture, read_whole_picture
from aiprod_components.media.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import TensorTree
from aiprod_components.values import Footage, Picture, VideoShape

GREY = 128  # what VACE reads as unknown
SMALLEST = 16  # pixels of a side of a reference picture, which VACE rounds down to whole latents


class DiffusersVAEEncoder:
    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        parts = load_parts(family, "vae_encoder", device=device)
        self._wan: WanEncoder | None = None
        if family.parts["vae"][1] == WAN_VAE and not family.options.reference:
            self._wan = WanEncoder(parts["vae"])
            parts["vae"].encode = self._wan.forward
            del parts["vae"].decoder
        for name in family.networks_of("vae_encoder"):
            parts[name].to(device)
        self._pipeline, self._family, self._device = PartialPipeline(family, parts, device=device), family, device

    def run(self, call: EncodeFirstFrame, progress: Progress) -> TensorTree:
        first, last = (None if each is None else _frame(as_picture(each), call.video) for each in (call.picture, call.last))
        if self._family.always_encodes:
            given = _for_vace(call, first, last)
        else:
            given = {name: each for name, each in (("image", first), ("last_image", last)) if each is not None}
        if self._wan is not None:
            self._wan.presumed = _certain_repeats(call)
        encoded = self._pipeline.encode_picture(call.video, cast(TensorTree, call.prompt_embeds).open(self._device), given)
        progress.advance(1, 1)
        return TensorTree.of(list(encoded), picture=None if first is None else cells_of(torch.from_numpy(np.array(first)[None]))[0])


def _certain_repeats(call: EncodeFirstFrame) -> list[bool]:
    """Return for each frame but the first whether it equals the one before, whatever the given pictures show."""
    is_still = not any(isinstance(each, Footage) for each in (call.footage, call.mask))
    changes = {frame for frame, given in ((1, call.picture), (call.video.num_frames - 1, call.last)) if given is not None}
    return [is_still and frame not in changes for frame in range(1, call.video.num_frames)]


def _for_vace(call: EncodeFirstFrame, first: Image.Image | None, last: Image.Image | None) -> dict[str, Any]:
    """Return VACE's arguments. It makes what is white in the mask, and keeps what is black; so it keeps the first and the last frame."""
    video, size = call.video, (call.video.width, call.video.height)
    references = {"reference_images": [_reference(each, video) for each in call.references] or None}
    if call.footage is None and first is None and last is None:
        return references
    frames = _frames(call.footage or Image.new("RGB", size, (GREY,) * 3), video)
    masks = [each.convert("L") for each in _frames(call.mask or Image.new("L", size, "white"), video)]
    for place, kept in ((0, first), (-1, last)):
        if kept is not None:
            frames[place], masks[place] = kept, Image.new("L", size)
    return references | {"video": frames, "mask": masks}


def _frame(picture: Picture, video: VideoShape) -> Image.Image:
    return Image.fromarray(read_picture(picture, height=video.height, width=video.width)[0, 0])


def _frames(given: Footage | Picture | Image.Image, video: VideoShape) -> list[Image.Image]:
    if isinstance(given, Footage):
        read = read_footage(given, num_frames=video.num_frames, height=video.height, width=video.width, frame_rate=video.frame_rate)
        return [Image.fromarray(frame) for frame in read[0]]
    return [_frame(given, video) if isinstance(given, Picture) else given] * video.num_frames


def _reference(picture: Picture, video: VideoShape) -> Image.Image:
    """Return the whole picture, which VACE fits into a white frame. One that would vanish there is put into it here."""
    whole = Image.fromarray(read_whole_picture(picture, field="reference_images"))
    scale = min(video.width / whole.width, video.height / whole.height)
    if min(whole.size) * min(scale, 1) >= SMALLEST:
        return whole
    small = whole.resize((max(round(whole.width * scale), 1), max(round(whole.height * scale), 1)))
    return ImageOps.pad(small, (video.width, video.height), color="white")
