"""Encode prompts for LTX-2, with the language model Gemma and the "connectors".

The connectors are networks that turn Gemma's hidden states into embeddings for video and for audio. They run in this
stage, so that the next stage receives only their output (6 MB per prompt), and not the hidden states (385 MB).
"""

from functools import partial
from typing import Any, cast

import torch
from einops import rearrange
from torch import Tensor

from aiprod_components.architectures.hf.placement import prepare_encoder
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.ltx2.family import MAX_TOKENS, LTX2Family
from aiprod_components.architectures.ltx2.rotations import adapt_rope_to_device
from aiprod_components.calls import EncodePrompt
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.tensors import PromptEmbeds


class LTX2PromptEncoder:
    """The text encoder stage. If another stage in the process has loaded the same network, `load_once` reuses that copy."""

    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        def load_encoder() -> Any:
            encoder = family.load("text_encoder", conversion=Conversion(family.options.precision))
            return prepare_encoder(encoder, family.options, device=device)

        def load_connectors() -> Any:
            return adapt_rope_to_device(family.load("connectors"), device).to(device)

        network_key = partial(StageNetwork, family, "text_encoder")  # identifies a network by its family, stage and name
        self._encoder = load_once(network_key("text_encoder"), load_encoder, device=device)
        self._connectors = load_once(network_key("connectors"), load_connectors, device=device)
        self._tokenizer = family.tokenizer()
        # Gemma was trained with padding on the left.
        self._tokenizer.padding_side = "left"
        if self._tokenizer.pad_token is None:
            self._tokenizer.pad_token = self._tokenizer.eos_token
        self._device = device

    @torch.inference_mode()
    def run(self, call: EncodePrompt, progress: Progress) -> PromptEmbeds:
        """Encode a prompt and its negative prompt.

        The connectors get both as one batch, as in diffusers, because another batch size would round differently.
        """
        texts = [text for text in (call.negative_prompt, cast(str, call.prompt)) if text is not None]
        states, masks = zip(*(self._read(text) for text in texts), strict=True)
        # The outputs are the video embeddings, the audio embeddings and the mask. Each has one row for each text.
        outputs = self._connectors(torch.cat(states), torch.cat(masks), padding_side="left")
        progress.advance(1, 1)  # 1 of 1 done
        by_text = list(zip(*(output.cpu().split(1) for output in outputs), strict=True))  # the three outputs for each of `texts`
        embeds, audio_embeds, mask = by_text[-1]
        if call.negative_prompt is None:
            return PromptEmbeds(embeds, mask.bool(), audio_embeds=audio_embeds)
        negative, negative_audio, negative_mask = by_text[0]
        return PromptEmbeds(embeds, mask.bool(), negative, negative_mask.bool(), audio_embeds, negative_audio)

    def _read(self, text: str) -> tuple[Tensor, Tensor]:
        """Return the hidden states of all layers, 1 x tokens x (width x layers), and the mask."""
        tokens = self._tokenizer(
            [text.strip()], padding="max_length", max_length=MAX_TOKENS, truncation=True, add_special_tokens=True, return_tensors="pt"
        ).to(self._device)
        layers = self._encoder(input_ids=tokens.input_ids, attention_mask=tokens.attention_mask, output_hidden_states=True).hidden_states
        return rearrange(torch.stack(layers, dim=-1), "b s e l -> b s (e l)"), tokens.attention_mask
