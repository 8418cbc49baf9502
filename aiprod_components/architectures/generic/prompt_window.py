"""Find how many tokens of a prompt a pipeline reads, where its signature does not say.

Such a pipeline has the number in its code, as Latte does, or uses its tokenizer's limit. To find out which, this module
lets the pipeline encode a short prompt, and stops it as soon as it passes a `max_length` to the tokenizer.
"""

import copy
import inspect
from contextlib import suppress
from typing import Any

from aiprod_components.architectures.generic.splits import ENCODE_PROMPT
from aiprod_components.devices.detection import CPU

PROBE_PROMPT = "a"
NO_LIMIT = 2**31  # transformers writes a larger number for a tokenizer without a limit


class _StopAtTokenizer(BaseException):
    """Ends `encode_prompt` at its call of the tokenizer. It is no `Exception`, so that the pipeline does not catch it."""

    def __init__(self, text: str, max_length: int) -> None:
        super().__init__()
        self.text = text
        self.max_length = max_length


def find_prompt_window(pipeline: Any) -> int | None:
    """Return the number of tokens that a pipeline leaves to the prompt, or None if it has no known limit. It needs no weights."""
    if (tokenizer := getattr(pipeline, "tokenizer", None)) is None:
        return None
    window = getattr(tokenizer, "model_max_length", NO_LIMIT)
    try:
        with suppress(Exception):  # a pipeline that needs weights or media first says nothing, and the tokenizer's limit counts
            _encode_until_truncation(pipeline)
    except _StopAtTokenizer as call:
        template_tokens = len(tokenizer.encode(call.text)) - len(tokenizer.encode(PROBE_PROMPT))
        window = call.max_length - template_tokens
    return window if 0 < window < NO_LIMIT else None


def _encode_until_truncation(pipeline: Any) -> None:
    class Interrupting(type(pipeline.tokenizer)):  # pyright: ignore[reportUntypedBaseClass]
        def __call__(self, text: Any = None, *args: Any, **kwargs: Any) -> Any:
            if kwargs.get("max_length") is not None:
                raise _StopAtTokenizer(text if isinstance(text, str) else text[0], kwargs["max_length"])
            return super().__call__(text, *args, **kwargs)

    tokenizer = copy.copy(pipeline.tokenizer)
    tokenizer.__class__ = Interrupting
    pipeline = copy.copy(pipeline)
    vars(pipeline)["tokenizer"] = tokenizer
    encode = getattr(pipeline, ENCODE_PROMPT)
    parameters = inspect.signature(encode).parameters
    # The other required parameters are a number of videos, and whether to use guidance.
    required = {name: 1 for name, each in parameters.items() if each.default is each.empty and each.kind is each.POSITIONAL_OR_KEYWORD}
    known = {name: value for name, value in (("prompt", PROBE_PROMPT), ("device", CPU)) if name in parameters}
    encode(**required | known)
