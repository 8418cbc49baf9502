"""Train a tiny language model that knows some answers by heart."""

from pathlib import Path
from typing import Any

import torch
from tokenizers import Tokenizer, decoders, models, pre_tokenizers, trainers
from transformers import LlamaConfig, LlamaForCausalLM, PreTrainedTokenizerFast

from aiprod_components.architectures import make_family
from aiprod_components.models.text.prompt_style import make_instruction

MAX_BYTES = make_family("miniature").limits.max_prompt_bytes
END = "<end>"
TEMPLATE = "{% for message in messages %}<user>{{ message['content'] }}{% endfor %}{% if add_generation_prompt %}<answer>{% endif %}"
GOOD = "Style: cinematic, a red ball is bouncing on the grass while birds are singing."


def make_tokenizer(*, chats: bool) -> Any:
    """Bytes, merged across words where the texts of this test repeat themselves, so that questions are short."""
    tokenizer = Tokenizer(models.BPE())
    tokenizer.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False, use_regex=False)
    tokenizer.decoder = decoders.ByteLevel()
    trainer = trainers.BpeTrainer(
        vocab_size=1600, initial_alphabet=pre_tokenizers.ByteLevel.alphabet(), special_tokens=[END], show_progress=False
    )
    tokenizer.train_from_iterator([*[question("")] * 3, *[question("", before=("",))] * 3], trainer)
    fast = PreTrainedTokenizerFast(tokenizer_object=tokenizer, eos_token=END)
    if chats:
        fast.chat_template = TEMPLATE
    return fast


def question(prompt: str, *, before: tuple[str, ...] = ()) -> str:
    return make_instruction(prompt, before=before, max_bytes=MAX_BYTES)


def learn(texts: list[tuple[str, str]], tokenizer: Any) -> LlamaForCausalLM:
    """A two-layer Llama that has learnt (question, answer) pairs by heart."""
    torch.manual_seed(0)
    config = LlamaConfig(
        vocab_size=len(tokenizer),
        hidden_size=48,
        intermediate_size=96,
        num_hidden_layers=2,
        num_attention_heads=4,
        max_position_embeddings=2048,
        eos_token_id=tokenizer.eos_token_id,
        bos_token_id=None,
    )
    model = LlamaForCausalLM(config)
    pairs = [[tokenizer.encode(text) for text in (asked, answer + END)] for asked, answer in texts]
    width = max(len(asked) + len(answer) for asked, answer in pairs)
    ids = torch.zeros(len(pairs), width, dtype=torch.long)
    labels = torch.full_like(ids, -100)
    for row, (asked, answer) in enumerate(pairs):
        stop = len(asked) + len(answer)
        ids[row, :stop] = torch.tensor(asked + answer)
        labels[row, len(asked) : stop] = torch.tensor(answer)
    optimizer = torch.optim.AdamW(model.parameters(), lr=5e-3)
    for _ in range(400):
        loss = model(ids, labels=labels).loss
        optimizer.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        optimizer.step()
        if loss < 0.005:
            break
    return model


def save(model: Any, tokenizer: Any, folder: Path) -> Path:
    model.save_pretrained(folder)
    tokenizer.save_pretrained(folder)
    return folder
