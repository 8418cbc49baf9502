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

# In these pipelines, `encode_prompt` encodes the prompt and the negative prompt separately and in the same way. It returns
# just the two embeddings. So the negative prompt can be encoded alone, and cached.
SEPARATE_NEGATIVE_PIPELINES = ("WanPipeline", "WanImageToVideoPipeline", "SkyReelsV2Pipeline", "SkyReelsV2ImageToVideoPipeline")
CACHED_NEGATIVES = 4  # encoded negative prompts to cache; most requests use the model's default


class DiffusersPromptEncoder:
    """The text encoder stage. Its result holds whatever the pipeline's `encode_prompt` returns.

    Later stages give that result to their own pipelines, so that they need no text encoder.
    """

    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        move_to_device = partial(prepare_encoder, options=family.options, device=device)
        parts = load_parts(family, "text_encoder", device=device, place=move_to_device)
        self._pipeline = PartialPipeline(family, parts, device=device)
        # `kind.pipeline` is the model's pipeline class. `kind.prompt_pipeline` is set only if another class encodes its prompts.
        self._encodes_separately = (family.kind.prompt_pipeline or family.kind.pipeline).name in SEPARATE_NEGATIVE_PIPELINES
        self._negative = lru_cache(CACHED_NEGATIVES)(self._encode_alone)  # encodes a negative prompt, with a cache

    def run(self, call: EncodePrompt, progress: Progress) -> TensorTree:
        """Encode the prompt, and the negative prompt if there is one. A call without guidance has none."""
        prompt = cast(str, call.prompt)
        negative = call.negative_prompt
        # `encoded` has one entry for each time that the pipeline calls its `encode_prompt`. Some pipelines call it twice.
        if self._encodes_separately and negative is not None:
            encoded = [(self._encode_alone(prompt), self._negative(negative))]
        else:
            encoded = self._pipeline.encode_prompt(prompt, negative_prompt=negative)
        progress.advance(1, 1)
        return TensorTree.of(encoded)

    def _encode_alone(self, text: str) -> Tensor:
        """Return the embeddings of one text, without a negative prompt."""
        ((embeds, _),) = self._pipeline.encode_prompt(text, negative_prompt=None)
        return embeds.cpu()
