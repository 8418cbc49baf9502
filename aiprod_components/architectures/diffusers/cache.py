"""Connect diffusers' transformers to the block cache (`stages/block_cache.py`), which skips blocks by reusing an earlier result.

A `TransformerLayout` (see `builds.py`) names a transformer's lists of blocks. Besides the main blocks, some models have:

- early blocks (in image models such as FLUX.2), which run before the image tokens and the prompt tokens are joined;
- text blocks, which process only the prompt;
- control blocks (in Wan VACE), whose outputs, called hints, are added to the tokens after certain main blocks.

A forward pass that skips all main blocks normally skips these blocks too.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.builds import TransformerLayout
from aiprod_components.architectures.hf.routed_blocks import (
    PROMPT_ARGUMENT,
    VIDEO_ARGUMENT,
    RoutedBlocks,
    intercept_blocks,
    route_to_runner,
)
from aiprod_components.stages.block_cache import BlockRunner, Streams


def route_blocks(transformer: nn.Module, layout: TransformerLayout) -> None:
    """Wrap the transformer's block lists, so that each forward pass can choose which blocks to compute."""
    for name in filter(None, (*layout.blocks, layout.early_blocks, layout.text_blocks, layout.control_blocks)):
        setattr(transformer, name, RoutedBlocks(getattr(transformer, name)))


@contextmanager
def running_blocks(runner: BlockRunner, transformer: Any, layout: TransformerLayout) -> Iterator[None]:
    """Let `runner` skip the blocks, or cache their result, in the forward pass that runs inside this context."""

    def block_lists(*names: str | None) -> list[RoutedBlocks]:
        return [getattr(transformer, name) for name in names if name]

    early = _EarlyTokens(text_first=layout.text_first)
    # The tokens that a block returns, in order.
    if not layout.returns_prompt:
        returns = [VIDEO_ARGUMENT]
    elif layout.video_index == 0:
        returns = [VIDEO_ARGUMENT, PROMPT_ARGUMENT]
    else:
        returns = [PROMPT_ARGUMENT, VIDEO_ARGUMENT]
    with ExitStack() as routes:
        if runner.is_skipped:
            routes.enter_context(intercept_blocks(block_lists(layout.early_blocks, layout.text_blocks), _unchanged))
            # Skip the control blocks too, since the cached result includes their hints. But it does not include a hint
            # that is added after the last main block. If there is such a hint, the control blocks must run.
            if layout.control_blocks and len(transformer.blocks) - 1 not in transformer.config.vace_layers:
                routes.enter_context(intercept_blocks(block_lists(layout.control_blocks), _no_hint))
        elif not runner.is_inactive and not runner.threshold:
            # An active runner without a threshold follows planned skips (MagCache). It caches this pass for a later step.
            routes.enter_context(intercept_blocks(block_lists(layout.early_blocks), early.record))
        routes.enter_context(route_to_runner(runner, block_lists(*layout.blocks), returns=returns, input_to_cache=early.restore))
        yield


class _EarlyTokens:
    """Records the image tokens as they are before the early blocks.

    A skipped pass omits the early blocks too. So the cache must store the change from these tokens to the last block's output.
    """

    def __init__(self, *, text_first: bool) -> None:
        self._text_first = text_first
        self._tokens: Tensor | None = None

    def record(self, block: nn.Module, *args: Any, **kwargs: Any) -> Any:
        if self._tokens is None:
            self._tokens = args[0] if args else kwargs[VIDEO_ARGUMENT]
        return block(*args, **kwargs)

    def restore(self, entered: Streams) -> Streams:
        """Return the joined image and prompt tokens as a skipped pass would see them, without the early blocks."""
        if self._tokens is None:
            return entered
        (joined,) = entered
        count = self._tokens.shape[1]
        parts = (joined[:, :-count], self._tokens) if self._text_first else (self._tokens, joined[:, count:])
        return (torch.cat(parts, dim=1),)


def _unchanged(block: nn.Module, *args: Any, **kwargs: Any) -> Any:
    """Return a block's tokens as they came. FLUX.2 passes them by name, and gets the prompt's back too."""
    return args[0] if args else (kwargs[PROMPT_ARGUMENT], kwargs[VIDEO_ARGUMENT])


def _no_hint(block: nn.Module, tokens: Tensor, prompt: Tensor, control: Tensor, *_: Any) -> tuple[Tensor, Tensor]:
    return tokens.new_zeros(1), control
