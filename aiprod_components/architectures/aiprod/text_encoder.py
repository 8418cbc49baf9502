"""Encode a prompt and its negative prompt with the text encoder of AIPROD v2."""

from typing import cast

import torch

from aiprod_components.calls import EncodePrompt
from aiprod_components.families.base import Family
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder, make_tokenizer
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import PromptEmbeds


class PromptEncoder:
    """The text encoder stage: returns embeddings and a padding mask for each prompt."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        # The stage and its network are both named "text_encoder".
        self._encoder = cast(TextEncoder, load_shared(family, "text_encoder", "text_encoder", device=device))
        # `beside` is the folder of the encoder's config, where the tokenizer's files may be too.
        self._tokenize = make_tokenizer(self._encoder.config, beside=family.folder_of("text_encoder"))
        self._device = device

    def run(self, call: EncodePrompt, progress: Progress) -> PromptEmbeds:
        embeds, mask = self._encode(cast(str, call.prompt))
        negative_embeds_and_mask = (None, None) if call.negative_prompt is None else self._encode(call.negative_prompt)
        progress.advance(1, 1)
        return PromptEmbeds(embeds, mask, *negative_embeds_and_mask)

    @torch.inference_mode()
    def _encode(self, prompt: str) -> tuple[torch.Tensor, torch.Tensor]:
        tokens = self._tokenize([prompt])
        embeds = self._encoder(tokens.to(self._device))
        return embeds.float().cpu(), tokens.mask
