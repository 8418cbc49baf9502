"""Run the language model of the prompt enhancer: a causal model from a `transformers` folder, with greedy decoding."""

from collections.abc import Callable, Iterable
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Bool, Int
from torch import Tensor
from torch.nn import functional as F
from torch.overrides import TorchFunctionMode

from aiprod_components.devices.detection import attention_for_any_length, lacks_bfloat16
from aiprod_components.errors import CheckpointError
from aiprod_components.models.pretrained import load_pretrained
from aiprod_components.models.text.tokenizer_files import read_tokenizer

TURN_ENDS = ("<|im_end|>", "<|eot_id|>")  # end-of-turn tokens of chat models
# The model counts as stuck in a loop if its last LOOP_TOKENS tokens occur LOOP_REPEATS times in its answer.
# It is stopped then, because small models never leave a loop.
LOOP_TOKENS = 12
LOOP_REPEATS = 3


@dataclass(frozen=True)
class Completion:
    """The text that the model wrote."""

    text: str
    is_finished: bool  # the model finished the text itself; False if it was cut off, at the token limit or in a loop
    is_looping: bool = False  # the text was cut off because the model repeated itself


class _Float32Products(TorchFunctionMode):
    """Computes the matmuls of bfloat16 linear layers in float32, on devices that lack fast bfloat16.

    Old GPUs need this, because cuBLAS may refuse any matmul in bfloat16 there.
    On a CPU that only emulates bfloat16, float32 processes the prompt several times faster. It does not speed up
    the generation of a single token.
    Only one layer is converted at a time, because storing all weights in float32 would take twice the memory.
    """

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        is_bfloat16_linear = func is F.linear and not kwargs and args[0].dtype == torch.bfloat16
        # `args[0]` is the layer's input. A CPU uses float32 only for an input of several tokens.
        if is_bfloat16_linear and (args[0].is_cuda or args[0].shape[-2] > 1):
            return func(*(None if each is None else each.float() for each in args)).bfloat16()
        return func(*args, **(kwargs or {}))


def emulates_bfloat16(device: torch.device) -> bool:
    """Return whether torch lacks fast bfloat16 matmuls on this device."""
    if device.type != "cpu":
        return lacks_bfloat16(device)
    return not (torch.backends.mkldnn.is_available() and torch.ops.mkldnn._is_mkldnn_bf16_supported())


class LanguageModel:
    """A causal language model with its tokenizer.

    `chats` says whether it has a chat template. A model without one just continues the text, and its answer ends with
    the first line.
    """

    def __init__(self, network: Any, tokenizer: Any) -> None:
        from transformers import GenerationConfig  # slow to import, and needed only for prompt enhancement

        self._network = network
        self._tokenizer = tokenizer
        self.chats = tokenizer.chat_template is not None
        self._ends = _ids(tokenizer.eos_token_id, network.generation_config.eos_token_id)
        # The folder's sampling settings are ignored, so that the same request gives the same prompt.
        network.generation_config = GenerationConfig(
            do_sample=False, eos_token_id=self._ends or None, pad_token_id=next(iter(self._ends), 0), use_cache=True
        )

    def to(self, device: torch.device) -> "LanguageModel":
        self._network.to(device)
        return self

    def encode(self, text: str) -> Int[Tensor, "1 S"]:
        """Tokenize an instruction, as a chat message where the model has a chat template."""
        if not self.chats:
            return self._tokenizer(text, return_tensors="pt")["input_ids"]
        message = {"role": "user", "content": text}  # a single message, since some templates refuse a system message
        # Templates without `enable_thinking` ignore it.
        return self._tokenizer.apply_chat_template(
            [message], add_generation_prompt=True, return_tensors="pt", return_dict=True, enable_thinking=False
        )["input_ids"]

    def tokens_left_after(self, tokens: Int[Tensor, "1 S"]) -> int | None:
        """Return how many tokens fit after these; None when the model states no limit."""
        context = getattr(self._network.config.get_text_config(), "max_position_embeddings", None)
        return None if context is None else max(context - tokens.shape[1], 0)

    @torch.inference_mode()
    def answer(self, tokens: Int[Tensor, "1 S"], *, max_tokens: int, watch: Callable[[int], None]) -> Completion:
        """Generate greedily. `watch` is called with the number of tokens so far; what it raises stops the work."""
        from transformers import StoppingCriteriaList

        start = tokens.shape[1]
        is_finished = False
        is_looping = False

        def has_ended(ids: Int[Tensor, "1 L"], scores: object, **_: object) -> Bool[Tensor, "1"]:
            nonlocal is_finished, is_looping
            watch(ids.shape[1] - start)
            is_finished = int(ids[0, -1]) in self._ends or (not self.chats and "\n" in self._decode(ids[0, start:]).lstrip())
            is_looping = not is_finished and _is_looping(ids[0, start:])
            return torch.tensor([is_finished or is_looping], device=ids.device)

        tokens = tokens.to(self._network.device)
        with _Float32Products() if emulates_bfloat16(tokens.device) else nullcontext(), attention_for_any_length(tokens.device):
            ids = self._network.generate(
                tokens,
                attention_mask=torch.ones_like(tokens),
                max_new_tokens=max_tokens,
                stopping_criteria=StoppingCriteriaList([has_ended]),  # type: ignore[list-item]
            )
        text = self._decode(ids[0, start:]).strip()
        return Completion(text if self.chats else text.partition("\n")[0], is_finished, is_looping)

    def _decode(self, ids: Int[Tensor, "L"]) -> str:
        return self._tokenizer.decode(ids, skip_special_tokens=True)


def load_language_model(folder: Path) -> LanguageModel:
    """Load model and tokenizer from local files. Raises CheckpointError naming the folder and the way out."""
    from transformers import AutoModelForCausalLM

    tokenizer, network = load_pretrained(
        folder,
        reader=read_tokenizer,
        network=AutoModelForCausalLM,
        what="a causal language model with its tokenizer",
        option="prompt_enhancer",
    )
    if tokenizer.chat_template is None and tokenizer.eos_token in TURN_ENDS:
        raise CheckpointError(f"prompt_enhancer {folder} is a chat model, but lacks its chat_template.jinja; fetch the whole folder")
    model = LanguageModel(network, tokenizer)
    model.encode("")  # a broken chat template fails here, at start
    return model


def _is_looping(written: Int[Tensor, "L"]) -> bool:
    return (
        len(written) >= LOOP_TOKENS and int((written.unfold(0, LOOP_TOKENS, 1) == written[-LOOP_TOKENS:]).all(dim=1).sum()) >= LOOP_REPEATS
    )


def _ids(*ends: int | Iterable[int] | None) -> list[int]:
    """Flatten token ids that a setting gives as one, several or none; without duplicates."""
    lists = [[end] if isinstance(end, int) else end for end in ends if end is not None]
    return list(dict.fromkeys(chain.from_iterable(lists)))
