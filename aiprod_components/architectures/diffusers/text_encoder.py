"""Encode prompts with the text encoders of a model's own pipeline."""

from typing import cast

import torch

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_parts
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline
from aiprod_components.architectures.hf.placement import prepare_encoder
from aiprod_components.calls import EncodePrompt
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import TensorTree


class DiffusersPromptEncoder:
    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        parts = load_parts(family, "text_encoder", device=device)
        for name in family.networks_of("text_encoder"):
            prepare_encoder(parts[name], family.options, device=device)
        self._pipeline = PartialPipeline(family, parts, device=device)

    def run(self, call: EncodePrompt, progress: Progress) -> TensorTree:
        """Encode a prompt; without a negative one, as for a call without guidance."""
        encoded = self._pipeline.encode_prompt(cast(str, call.prompt), negative_prompt=call.negative_prompt)
        progress.advance(1, 1)
        return TensorTree.of(encoded)
