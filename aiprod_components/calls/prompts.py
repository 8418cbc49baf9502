"""Define the calls that rewrite and encode prompts."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from aiprod_components.calls.costs import EMBEDDING_BYTES_PER_TOKEN, MAX_ENHANCED_BYTES, MAX_ENHANCED_TOKENS, MAX_INSTRUCTION_BYTES
from aiprod_components.plan import Call, Input, Ref, Work
from aiprod_components.values import LatentGrid

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import PromptEmbeds


@dataclass(frozen=True)
class EnhancePrompt(Call[str]):
    """Let a language model rewrite a prompt according to a style guide.

    A long video has a prompt for each chunk. `before` holds the earlier chunks' prompts, which the new prompt continues.
    """

    stage: ClassVar[str] = "prompt_enhancer"
    prompt: Input[str]
    before: tuple[Input[str], ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        """Estimate the call's cost: the passes through the network, the tokens per pass, and the bytes of the result."""
        # The model reads its instruction and all prompts. A text has at most one token per byte.
        input_tokens = MAX_INSTRUCTION_BYTES + sum(_bytes_of(text) for text in (self.prompt, *self.before))
        # The model caches keys and values, so the whole generation counts as 1 pass over all tokens.
        return Work(1, input_tokens + MAX_ENHANCED_TOKENS, MAX_ENHANCED_BYTES)


@dataclass(frozen=True)
class EncodePrompt(Call["PromptEmbeds"]):
    """Encode a prompt and, for guidance, a negative prompt.

    Both are in one call, because LTX-2 passes them as one batch through the networks that follow its text encoder.
    """

    stage: ClassVar[str] = "text_encoder"
    prompt: Input[str]
    negative_prompt: str | None

    def work(self, grid: LatentGrid) -> Work:
        texts = [self.prompt] if self.negative_prompt is None else [self.prompt, self.negative_prompt]
        tokens = sum(_bytes_of(text) + 1 for text in texts)  # at most one token per byte, plus the end token
        return Work(len(texts), tokens, tokens * EMBEDDING_BYTES_PER_TOKEN)


def _bytes_of(text: Input[str]) -> int:
    """Return a prompt's length in bytes, or the upper limit if an earlier step has yet to produce the prompt."""
    return MAX_ENHANCED_BYTES if isinstance(text, Ref) else len(text.encode())
