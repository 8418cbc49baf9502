"""Encode the picture that a video begins with, as a model's own pipeline does."""

from typing import cast

import torch
from PIL import Image

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_parts
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline
from aiprod_components.calls import EncodeFirstFrame
from aiprod_components.media.pictures import as_picture, read_picture
from aiprod_components.media.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import TensorTree


class DiffusersVAEEncoder:
    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        parts = load_parts(family, "vae_encoder", device=device)
        for name in family.networks_of("vae_encoder"):
            parts[name].to(device)
        self._pipeline, self._device = PartialPipeline(family, parts, device=device), device

    def run(self, call: EncodeFirstFrame, progress: Progress) -> TensorTree:
        pixels = read_picture(as_picture(call.picture), height=call.video.height, width=call.video.width)
        prompt = cast(TensorTree, call.prompt_embeds).open(self._device)
        encoded = self._pipeline.encode_picture(call, prompt, Image.fromarray(pixels[0, 0]))
        progress.advance(1, 1)
        return TensorTree.of(list(encoded), picture=cells_of(torch.from_numpy(pixels[0]))[0])
