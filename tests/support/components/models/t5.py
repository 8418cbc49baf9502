"""A tiny mT5 with random weights."""

import io
import json

import pytest
import torch
from transformers import MT5Config, MT5ForConditionalGeneration

PROMPTS = ["a slow dolly in, golden hour", "ein roter Ball rollt", "赤いボールが転がる"]


def write_mt5(folder):
    """Write the files that google/mt5-base has: a pickle of encoder and decoder, and a SentencePiece model."""
    sentencepiece = pytest.importorskip("sentencepiece")
    words = io.BytesIO()
    ids = {"pad_id": 0, "eos_id": 1, "unk_id": 2, "bos_id": -1}
    sentencepiece.SentencePieceTrainer.train(
        sentence_iterator=iter(PROMPTS * 20), model_writer=words, vocab_size=60, hard_vocab_limit=False, minloglevel=2, **ids
    )
    (folder / "spiece.model").write_bytes(words.getvalue())
    (folder / "tokenizer_config.json").write_text(json.dumps({"eos_token": "</s>", "unk_token": "<unk>", "pad_token": "<pad>"}))
    config = MT5Config(vocab_size=64, d_model=16, num_layers=2, num_heads=4, d_kv=4, d_ff=24, tokenizer_class="T5Tokenizer")
    config.save_pretrained(folder)
    torch.manual_seed(0)
    torch.save(MT5ForConditionalGeneration(config).state_dict(), folder / "pytorch_model.bin")
    return folder
