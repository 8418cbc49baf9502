"""Encode prompts with the text encoders of a model's own diffusers pipeline."""

from functools import lru_cache, partial
from typing import cast

import torch
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_parts
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline
from aiprod_components.architectures.hf.placement import prepare_encoder
from aiprod_components.calls import EncodePrompt
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import TensorTree

# Pipelines that encode the negative prompt exactly like the prompt, and return the pair. Their negative prompts can be cached.
SEPARATE_NEGATIVE_PIPELINES = ("WanPipeline", "WanImageToVideoPipeline", "SkyReelsV2Pipeline", "SkyReelsV2ImageToVideoPipeline")
CACHED_NEGATIVES = 4  # encoded negative prompts to cache; most requests use the model's default


class DiffusersPromptEncoder:
    """The text encoder stage. Its result is whatever the pipeline's `encode_prompt` returns, for later stages to replay."""

    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        place = partial(prepare_encoder, options=family.options, device=device)
        parts = load_parts(family, "text_encoder", device=device, place=place)
        self._pipeline = PartialPipeline(family, parts, device=device)
        self._in_pairs = (family.kind.text or family.kind.pipeline).name in SEPARATE_NEGATIVE_PIPELINES
        self._negative = lru_cache(CACHED_NEGATIVES)(self._encode_alone)

    def run(self, call: EncodePrompt, progress: Progress) -> TensorTree:
        """Encode the prompt, and the negative prompt if there is one. A call without guidance has none."""
        prompt = cast(str, call.prompt)
        negative = call.negative_prompt
        if self._in_pairs and negative is not None:
            encoded = [(self._encode_alone(prompt), self._negative(negative))]
        else:
            encoded = self._pipeline.encode_prompt(prompt, negative_prompt=negative)
        progress.advance(1, 1)
        return TensorTree.of(encoded)

    def _encode_alone(self, text: str) -> Tensor:
        """Return the embeddings of one text, without a negative prompt."""
        ((embeds, _),) = self._pipeline.encode_prompt(text, negative_prompt=None)
        return embeds.cpu()
