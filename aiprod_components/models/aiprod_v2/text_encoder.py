"""Define AIPROD's text encoder and its tokenizers, which turn prompts into embeddings.

The encoder is a T5: mT5 for the model `aiprod`, and a small byte-level T5 for `miniature`.
It has an extra embedding for each of 500 filming terms, such as "dolly in". Where a prompt has such a term, the term's
embedding is added to the embeddings of the term's tokens. The byte-level encoder also has embeddings for whole words
(`known_words.py`). A model that a user trains may use another encoder instead (`published_encoder.py`).
"""

from dataclasses import replace
from itertools import accumulate
from pathlib import Path
from typing import Any, NamedTuple, Protocol, runtime_checkable

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError
from aiprod_components.hub.repositories import fetch_folder, is_named
from aiprod_components.models.aiprod_v2.known_words import KnownWords, words_in
from aiprod_components.models.aiprod_v2.published_encoder import PublishedEncoder, describe_published
from aiprod_components.models.aiprod_v2.t5 import T5Encoder
from aiprod_components.models.configs import TextEncoderConfig
from aiprod_components.models.pretrained import LOAD_ERRORS, first_sentence, load_pretrained
from aiprod_components.models.text.token_counts import has_readable_tokenizer, locate_tokenizer
from aiprod_components.models.text.tokenizer_files import read_tokenizer
from aiprod_components.models.text.video_vocabulary import NUM_TERMS, match_terms

# The values of `model_type` (in a Hugging Face config) that `t5.py` implements. UMT5 is left out, because each of its
# layers has its own position biases. A UMT5 checkpoint would load, but only the first layer's biases would be used.
T5_MODEL_TYPES = ("t5", "mt5")
T5_MODEL_HINT = "name one such as google/flan-t5-small, or `default`"


class Tokens(NamedTuple):
    """A batch of tokenized prompts: token ids and their attention mask.

    `terms` tells which filming term each token belongs to: the term's id + 1, or 0 for none.
    `words` tells which word each token belongs to: the word's hash, or 0 for none.
    """

    ids: Int[Tensor, "B S"]
    mask: Bool[Tensor, "B S"]
    terms: Int[Tensor, "B S"]
    words: Int[Tensor, "B S"]

    def to(self, device: torch.device) -> "Tokens":
        return Tokens(*(part.to(device) for part in self))


@runtime_checkable
class Tokenizer(Protocol):
    """Turns a batch of prompts into padded tokens."""

    def __call__(self, prompts: list[str]) -> Tokens: ...


class ByteTokenizer:
    """UTF-8 bytes as tokens, numbered as in ByT5 (Xue et al. 2021): 0 is padding, 1 the end, byte b is b + 3."""

    PAD = 0
    END = 1
    OFFSET = 3

    def __init__(self, max_tokens: int) -> None:
        self.max_tokens = max_tokens

    def __call__(self, prompts: list[str]) -> Tokens:
        rows = [self._row(prompt) for prompt in prompts]
        width = max(len(ids) for ids, _, _ in rows)
        ids, terms, words = (torch.tensor([part + [0] * (width - len(part)) for part in parts]) for parts in zip(*rows, strict=True))
        return Tokens(ids, ids != self.PAD, terms, words)

    def _row(self, prompt: str) -> tuple[list[int], list[int], list[int]]:
        """Tokenize one prompt. Return the ids, terms and words (see `Tokens`) of its bytes and of the end token."""
        text = prompt.encode()
        starts = [0, *accumulate(len(character.encode()) for character in prompt)]  # of each character, in bytes
        terms = [0] * len(text)
        words = [0] * len(text)
        for match in match_terms(prompt):
            terms[starts[match.start] : starts[match.end]] = [match.term + 1] * (starts[match.end] - starts[match.start])
        for word in words_in(prompt):
            words[starts[word.start] : starts[word.end]] = [word.hash] * (starts[word.end] - starts[word.start])
        max_bytes = self.max_tokens - 1
        return [*(byte + self.OFFSET for byte in text[:max_bytes]), self.END], [*terms[:max_bytes], 0], [*words[:max_bytes], 0]


class FolderTokenizer:
    """A fast tokenizer from a `transformers` folder; its character offsets locate the tokens of a video term."""

    def __init__(self, folder: str, max_tokens: int) -> None:
        self._tokenizer = read_tokenizer(folder, use_fast=True)
        self.max_tokens = max_tokens
        # A language model's tokenizer may lack padding, and gives no token for the empty prompt, to which nothing could attend.
        self._tokenizer.pad_token = self._tokenizer.pad_token or self._tokenizer.eos_token
        self._tokenizer.padding_side = "right"

    def __call__(self, prompts: list[str]) -> Tokens:
        texts = [prompt if self._tokenizer.encode(prompt, verbose=False) else str(self._tokenizer.pad_token) for prompt in prompts]
        batch = self._tokenizer(
            texts, padding=True, truncation=True, max_length=self.max_tokens, return_offsets_mapping=True, return_tensors="pt"
        )
        terms = torch.zeros_like(batch["input_ids"])
        for row, prompt in enumerate(prompts):
            starts, ends = batch["offset_mapping"][row].unbind(dim=1)
            for match in match_terms(prompt):
                terms[row, (starts < match.end) & (ends > match.start)] = match.term + 1
        return Tokens(batch["input_ids"], batch["attention_mask"].bool(), terms, torch.zeros_like(terms))


def make_tokenizer(config: TextEncoderConfig, *, beside: Path | None = None) -> Tokenizer:
    """Return the tokenizer that a config names. `beside` is the config's folder. Raises CheckpointError when it cannot be read."""
    if config.tokenizer == "bytes":
        return ByteTokenizer(config.max_tokens)
    named = locate_tokenizer(config.tokenizer, beside)
    folder = fetch_folder(named, with_weights=False)
    way_out = "name the folder of a T5 or its name on the hub, such as google/flan-t5-small"
    if not has_readable_tokenizer(folder):
        raise CheckpointError(f"the text encoder's tokenizer {named} is not there; {way_out}")
    try:
        return FolderTokenizer(str(folder), config.max_tokens)
    except LOAD_ERRORS as error:
        raise CheckpointError(f"the text encoder's tokenizer {named} is damaged ({first_sentence(error)}); {way_out}") from error


def published_config(name: str, *, max_tokens: int = 512) -> TextEncoderConfig:
    """Return the config of an encoder that begins with a T5: a folder, or a name on the hub. Raises CheckpointError for another model."""
    found = _read_published(name, option="pretrained")
    _check_kind(found, name)
    sizes = found.vocab_size, found.d_model, found.num_layers, found.num_heads, found.d_kv, found.d_ff
    return TextEncoderConfig(_absolute(name), *sizes, max_tokens)


def frozen_config(name: str, *, max_tokens: int = 512) -> TextEncoderConfig:
    """Return the config of an encoder whose transformer stays as it was published, and can be of any kind. Raises CheckpointError."""
    found = _read_published(name, option="text_encoder")
    if found.model_type in T5_MODEL_TYPES and found.is_gated_act:
        return replace(published_config(name, max_tokens=max_tokens), late_terms=True)
    return describe_published(found, name=_absolute(name), max_tokens=max_tokens)


def _absolute(name: str) -> str:
    return name if is_named(name) else str(Path(name).absolute())


def _read_published(name: str, *, option: str) -> Any:
    from transformers import AutoConfig

    try:
        return AutoConfig.from_pretrained(fetch_folder(name, with_weights=False), local_files_only=True, trust_remote_code=False)
    except LOAD_ERRORS as error:
        raise CheckpointError(f"{option} {name} is no folder of a model ({first_sentence(error)}); {T5_MODEL_HINT}") from error


def _check_kind(config: Any, name: str | Path) -> None:
    if config.model_type not in T5_MODEL_TYPES:
        raise CheckpointError(f"pretrained {name} is a {config.model_type}, not a T5 or mT5; {T5_MODEL_HINT}")
    if not config.is_gated_act:
        raise CheckpointError(f"{name} is a T5 of 2019, whose feed-forwards have no gate; fetch a later one, such as google/flan-t5-small")


class TextEncoder(nn.Module):
    """Turns tokens into prompt embeds of `output_width`, normalized per token."""

    def __init__(self, config: TextEncoderConfig) -> None:
        super().__init__()
        self.config = config
        self.transformer = T5Encoder(config) if config.published is None else PublishedEncoder(config.published)
        self.terms = nn.Embedding(NUM_TERMS + 1, config.hidden, padding_idx=0)
        self.words = KnownWords(config.known_words, config.word_width, config.hidden) if config.known_words else None
        self.spell = nn.Conv1d(config.hidden, config.hidden, config.neighbours, padding="same") if config.neighbours else None
        self.project = nn.Linear(config.hidden, config.output_width)
        nn.init.normal_(self.terms.weight, std=0.02)

    def forward(self, tokens: Tokens) -> Float[Tensor, "B S E"]:
        late = self.terms if self.config.late_terms else None
        return project_states(self.states(tokens), tokens.terms, project=self.project, late=late)

    def states(self, tokens: Tokens) -> Float[Tensor, "B S H"]:
        """Return what the transformer makes of the tokens."""
        if isinstance(self.transformer, PublishedEncoder):
            return self.transformer(tokens.ids, tokens.mask)
        embeds = self.transformer.shared(tokens.ids)
        if not self.config.late_terms:
            embeds = _with_terms(embeds, tokens.terms, self.terms)
        if self.spell is not None:
            # Padding is zeroed first, so that the last letters of a prompt are encoded alike in every batch.
            letters = rearrange(embeds * tokens.mask[..., None], "b s e -> b e s")
            embeds = embeds + rearrange(F.silu(self.spell(letters)), "b e s -> b s e")
        if self.words is not None:
            embeds = embeds + self.words(tokens.words)
        return self.transformer(embeds, tokens.mask)

    def load_published(self, folder: Path) -> None:
        """Replace the transformer's weights by those in a `transformers` folder.

        Raises CheckpointError when there are none, or they are of another size.
        """
        from transformers import AutoConfig, AutoModelForTextEncoding

        if isinstance(self.transformer, PublishedEncoder):
            self.transformer.load_published(folder)
            return
        reader = AutoConfig.from_pretrained
        network = AutoModelForTextEncoding
        config, published = load_pretrained(folder, reader=reader, network=network, what="a T5 or mT5", option="pretrained")
        _check_kind(config, folder)
        weights: dict[str, Tensor] = published.state_dict()
        try:
            self.transformer.load_state_dict({name: weights[name] for name in self.transformer.state_dict() if name in weights})
        except RuntimeError as error:
            reason = " ".join(str(error).split())[:400]
            raise CheckpointError(f"{folder} does not fit the recipe's model ({reason}); leave model out") from error


def project_states(
    states: Float[Tensor, "B S H"], terms: Int[Tensor, "B S"], *, project: nn.Linear, late: nn.Embedding | None
) -> Float[Tensor, "B S E"]:
    """Turn a transformer's states into prompt embeds. `late` has the embeddings of video terms, if they are added here."""
    projected = project(states if late is None else _with_terms(states, terms, late))
    return F.layer_norm(projected, projected.shape[-1:])


def _with_terms(x: Float[Tensor, "B S H"], terms: Int[Tensor, "B S"], embedding: nn.Embedding) -> Float[Tensor, "B S H"]:
    return x + embedding(terms) * (terms > 0).unsqueeze(-1)
