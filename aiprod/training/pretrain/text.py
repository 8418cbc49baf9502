"""Set up the text encoder of a new model, and cache the output of its frozen part.

The frozen part is a pretrained transformer, so its output for a caption is computed only once. Only the layers
after it are trained: a projection, and embeddings for a fixed list of filming terms (`video_vocabulary.py`).
"""

import hashlib
import shutil
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file
from torch import nn
from torch.nn.utils.rnn import pad_sequence

from aiprod.training.data.entries import is_cached, read_cache_entry, save_atomically
from aiprod.training.objectives.prompts import CaptionNoise, context_of
from aiprod_components.errors import CheckpointError
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.models.aiprod_v2.backbone import Context
from aiprod_components.models.aiprod_v2.published_encoder import SUGGESTED_MODEL
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder, frozen_config, make_tokenizer, project_states
from aiprod_components.models.checkpoint import load_model, save_model
from aiprod_components.models.configs import TextEncoderConfig, read_config
from aiprod_components.models.pretrained import LOAD_ERRORS, first_sentence
from aiprod_components.models.tensor_file import TensorFile
from aiprod_components.models.text.tokenizer_files import read_tokenizer
from aiprod_components.models.text.video_vocabulary import NUM_TERMS, match_terms
from aiprod_components.values import VideoShape

TEXT_ENCODER_NAME = "text_encoder"  # the text encoder's file name, without its ending
TOKENIZER = "tokenizer"  # subfolder beside the weights


def write_initial_encoder(name: str, folder: Path, *, seed: int) -> None:
    """Write a text encoder based on the pretrained model `name`, and its tokenizer, into `folder`.

    The projection is random. The embeddings of filming terms start at zero, so a term that no caption contains has no
    effect.
    """
    from transformers import logging

    logging.set_verbosity_error()  # else `transformers` warns about the unused weights of a T5's decoder
    logging.disable_progress_bar()
    torch.manual_seed(seed)
    encoder = TextEncoder(replace(frozen_config(name), tokenizer=f"./{TOKENIZER}"))
    encoder.load_published(pretrained_folder := fetch_folder(name))
    nn.init.zeros_(encoder.terms.weight)
    _read_tokenizer(pretrained_folder, name=name).save_pretrained(folder / TOKENIZER)
    save_model(encoder, folder / TEXT_ENCODER_NAME, dtype=torch.float16)


def _read_tokenizer(published: Path, *, name: str) -> Any:
    way_out = f"name a model with a tokenizer.json, such as {SUGGESTED_MODEL}"
    try:
        tokenizer: Any = read_tokenizer(published, use_fast=True)
    except LOAD_ERRORS as error:
        raise CheckpointError(f"text_encoder {name} has no readable tokenizer ({first_sentence(error)}); {way_out}") from error
    if not tokenizer.is_fast:
        raise CheckpointError(f"text_encoder {name} has no fast tokenizer; {way_out}")
    # For a folder without a vocabulary, `transformers` makes up a tokenizer that has only special tokens.
    if len(tokenizer) <= len(tokenizer.all_special_ids):
        raise CheckpointError(f"text_encoder {name} has no vocabulary; {way_out}")
    return tokenizer


def count_terms(captions: Iterable[str]) -> int:
    """Count the distinct filming terms that occur in these captions."""
    return len({match.term for caption in set(captions) for match in match_terms(caption)})


class HiddenStateCache:
    """Caches the frozen transformer's hidden states for each caption."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def read(self, text: str) -> dict[str, torch.Tensor]:
        return read_cache_entry(self._file(text), name="a caption")

    def missing(self, texts: Iterable[str]) -> list[str]:
        return [text for text in dict.fromkeys(texts) if not is_cached(self._file(text))]

    @torch.no_grad()
    def add(self, texts: Iterable[str], *, weights: Path, device: torch.device, watch: Callable[[int], None]) -> None:
        encoder = load_model(TextEncoder, TextEncoderConfig, weights / TEXT_ENCODER_NAME).to(device)
        tokenize = make_tokenizer(encoder.config, beside=weights)
        for done, text in enumerate(texts, 1):
            tokens = tokenize([text])
            save_atomically({"states": encoder.states(tokens.to(device))[0].cpu().contiguous(), "terms": tokens.terms[0]}, self._file(text))
            watch(done)

    def _file(self, text: str) -> Path:
        digest = hashlib.sha256(text.encode(errors="replace")).hexdigest()
        return self._folder / digest[:2] / f"{digest[:32]}.safetensors"


class Projection(nn.Module):
    """Holds the layers of a text encoder that follow its transformer, by the same names."""

    def __init__(self, config: TextEncoderConfig) -> None:
        super().__init__()
        self.terms = nn.Embedding(NUM_TERMS + 1, config.hidden, padding_idx=0)
        self.project = nn.Linear(config.hidden, config.output_width)


class CachedPromptEncoder:
    """Projects the stored states of captions with the text encoder in `weights`. Its transformer is never on the GPU."""

    def __init__(self, states: HiddenStateCache, weights: Path, *, learns: bool, device: torch.device) -> None:
        self._states = states
        self._weights = weights
        self._device = device
        self._layers = Projection(read_config(TextEncoderConfig, weights / f"{TEXT_ENCODER_NAME}.json"))
        file = TensorFile(weights / f"{TEXT_ENCODER_NAME}.safetensors")
        self._layers.load_state_dict({name: file.read(name) for name in self._layers.state_dict()})
        self._layers.requires_grad_(learns).to(device)
        self.trainable_layers: nn.Module | None = self._layers if learns else None

    def encode(self, texts: list[str], *, video: VideoShape, noise: CaptionNoise | None = None) -> Context:
        rows = [self._states.read(text) for text in texts]
        states, terms = (pad_sequence([row[name] for row in rows], batch_first=True).to(self._device) for name in ("states", "terms"))
        mask = pad_sequence([torch.ones(len(row["terms"]), dtype=torch.bool) for row in rows], batch_first=True)
        embeds = project_states(
            states if noise is None else noise.apply(states), terms, project=self._layers.project, late=self._layers.terms
        )
        return context_of(embeds, mask.to(self._device), video=video)

    def write(self, folder: Path) -> None:
        learnt = {name: weight.detach().cpu().contiguous() for name, weight in self._layers.state_dict().items()}
        folder.mkdir(parents=True, exist_ok=True)
        save_file(
            TensorFile(self._weights / f"{TEXT_ENCODER_NAME}.safetensors").read_all() | learnt, folder / f"{TEXT_ENCODER_NAME}.safetensors"
        )
        shutil.copyfile(self._weights / f"{TEXT_ENCODER_NAME}.json", folder / f"{TEXT_ENCODER_NAME}.json")
