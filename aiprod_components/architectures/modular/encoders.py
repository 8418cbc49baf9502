"""a prompt and its pictures -> the encoders' blocks -> the values that the denoiser's blocks read"""

from dataclasses import dataclass
from typing import Any, cast

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from aiprod_components.architectures.modular.blocks import StageBlocks, shape_inputs
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import ReadPictures, Values
from aiprod_components.architectures.modular.networks import load_networks
from aiprod_components.calls import EncodePrompt
from aiprod_components.calls.pictures import EncodePictures, EncodePromptWithPictures, Pictures
from aiprod_components.media.pictures import as_picture, guess_pixels, read_picture, read_whole_picture
from aiprod_components.media.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import TensorTree

Encode = EncodePrompt | EncodePictures


@dataclass(frozen=True)
class PreparedPictures:
    call: Encode
    pictures: ReadPictures


class _Encoder:
    """Its result is a pair: the names of the inputs, and the outputs that can travel."""

    def __init__(self, family: ModularFamily, stage: str, parts: Values, *, device: torch.device) -> None:
        self._inputs = family.kind.inputs.load()
        self._blocks = StageBlocks(family, stage, parts | load_networks(family, stage, device=device))

    def prepared_bytes(self, call: Encode) -> int:
        if (pictures := _pictures_of(call)) is None:
            return 0
        frames = pictures.frame_count * pictures.video.height * pictures.video.width
        return 3 * (frames + sum(map(guess_pixels, pictures.references)))

    def prepare(self, call: Encode, progress: Progress) -> PreparedPictures:
        pictures = _pictures_of(call)
        return PreparedPictures(call, ReadPictures() if pictures is None else _read(pictures, progress))

    def run(self, call: Encode | PreparedPictures, progress: Progress) -> TensorTree:
        prepared = call if isinstance(call, PreparedPictures) else self.prepare(call, progress)
        given = self._inputs.of_pictures(prepared.pictures)
        if (pictures := _pictures_of(prepared.call)) is not None:
            given |= shape_inputs(pictures.video)
        if isinstance(prepared.call, EncodePrompt):
            given |= self._inputs.of_prompt(cast(str, prepared.call.prompt))
        made = {name: value for name, value in self._blocks.run(given).items() if _can_travel(value)}
        progress.advance(1, 1)
        first = prepared.pictures.first
        seen = None if first is None else cells_of(torch.from_numpy(np.array(first))[None])[0]
        return TensorTree.of((list(given), made), picture=seen)


class ModularPromptEncoder(_Encoder):
    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        super().__init__(family, "text_encoder", family.kind.inputs.load().load_text_parts(family.folder), device=device)


class ModularVAEEncoder(_Encoder):
    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        super().__init__(family, "vae_encoder", {}, device=device)


def _pictures_of(call: Encode) -> Pictures | None:
    return call.pictures if isinstance(call, EncodePictures | EncodePromptWithPictures) else None


def _read(pictures: Pictures, progress: Progress) -> ReadPictures:
    def frame(given: Any) -> Image.Image | None:
        if given is None:
            return None
        return Image.fromarray(read_picture(as_picture(given), height=pictures.video.height, width=pictures.video.width)[0, 0])

    references: list[Image.Image] = []
    for picture in pictures.references:
        progress.advance(0, 1)
        references.append(Image.fromarray(read_whole_picture(picture, field="reference_images")))
    return ReadPictures(frame(pictures.first), frame(pictures.last), tuple(references))


def _can_travel(value: Any) -> bool:
    if isinstance(value, list | tuple):
        return all(map(_can_travel, value))
    return isinstance(value, Tensor | str | int | float)
