"""Use a pretrained ("published") `transformers` model as the frozen part of AIPROD v2's text encoder.

Any model that reads text will do: a BERT variant, the encoder of a translation model, CLIP's text tower, or a
language model.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError
from aiprod_components.models.configs import TextEncoderConfig
from aiprod_components.models.pretrained import LOAD_ERRORS, first_sentence, load_pretrained

SUGGESTED_MODEL = "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2"  # a model that error messages suggest
# The max length of a prompt is the model's number of positions minus this. RoBERTa needs the margin,
# since it numbers a prompt's positions from 2.
RESERVED_POSITIONS = 2


class PublishedEncoder(nn.Module):
    """The text part of a `transformers` model. `published` is the content of that model's `config.json`."""

    def __init__(self, published: Mapping[str, Any]) -> None:
        from transformers import AutoConfig

        super().__init__()
        config = AutoConfig.for_model(**published)
        model_class = _auto_class(config)
        self.network: Any = _text_part(model_class.from_config(config, dtype=torch.float32, trust_remote_code=False))

    def forward(self, ids: Int[Tensor, "B S"], mask: Bool[Tensor, "B S"]) -> Float[Tensor, "B S H"]:
        # A single prompt has no padding, so it needs no mask. Leaving the mask out lets this run on the meta device:
        # `transformers` would read the mask's values, and meta tensors have none.
        return self.network(input_ids=ids, attention_mask=mask.long() if len(ids) > 1 else None).last_hidden_state

    def load_published(self, folder: Path) -> None:
        """Load the weights from a `transformers` folder. Raises CheckpointError."""
        from transformers import AutoConfig

        model_class = _auto_class(AutoConfig.from_pretrained(folder, local_files_only=True, trust_remote_code=False))
        # `what` and `option` are for error messages. The pooler's weights may be missing, since they are not used.
        _, whole_model = load_pretrained(
            folder, reader=AutoConfig.from_pretrained, network=model_class, what="a text encoder", option="text_encoder", unused="pooler"
        )
        self.network.load_state_dict(_text_part(whole_model).state_dict())


def describe_published(config: Any, *, name: str, max_tokens: int) -> TextEncoderConfig:
    """Build our `TextEncoderConfig` from a `transformers` config. Raises CheckpointError for a model that reads no text."""
    published = json.loads(config.to_json_string())
    refusal = f"text_encoder {name} is a {config.model_type}, which is no text encoder"
    way_out = f"name one such as google/mt5-base or {SUGGESTED_MODEL}"
    try:
        with torch.device("meta"):
            network = PublishedEncoder(published).network
        text = network.config
        sizes = text.vocab_size, text.hidden_size, text.num_hidden_layers, text.num_attention_heads
    except LOAD_ERRORS as error:
        raise CheckpointError(f"{refusal} ({first_sentence(error)}); {way_out}") from error
    if network.main_input_name != "input_ids":
        raise CheckpointError(f"{refusal}; {way_out}")
    if (positions := getattr(text, "max_position_embeddings", None) or 0) > 0:
        max_tokens = min(max_tokens, positions - RESERVED_POSITIONS)
    return TextEncoderConfig(name, *sizes, head_width=0, feed_forward=0, max_tokens=max_tokens, late_terms=True, published=published)


def _auto_class(config: Any) -> Any:
    from transformers import MODEL_FOR_TEXT_ENCODING_MAPPING, AutoModel, AutoModelForTextEncoding

    return AutoModelForTextEncoding if type(config) in MODEL_FOR_TEXT_ENCODING_MAPPING else AutoModel


def _text_part(whole: Any) -> Any:
    if whole.config.is_encoder_decoder:
        return whole.get_encoder()
    text = type(whole.config.get_text_config())
    return next((part for part in whole.modules() if type(getattr(part, "config", None)) is text), whole)
