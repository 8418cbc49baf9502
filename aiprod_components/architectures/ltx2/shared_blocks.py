"""Save work in skip guidance (STG): start the perturbed pass at its first perturbed block.

The perturbed pass skips self-attention in some blocks. Before the first of them it computes the same as the
conditional pass, so it can start from that pass's tokens.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import torch

from aiprod_components.stages.block_cache import Streams

Block = Callable[..., Streams]  # a transformer block, which returns the video tokens and the audio tokens


class SharedBlocks:
    """Saves tokens during the conditional passes of one step, and hands them to its perturbed passes.

    `starts` maps each request's id to the index of its first perturbed block. `keeping` and `resuming` take the
    transformer's blocks, and yield what its loop calls instead (see `hf/routed_blocks.py`).
    """

    def __init__(self, starts: Mapping[int, int]) -> None:
        self._starts = starts
        self._saved: dict[int, Streams] = {}

    def keeping(self, rows: Mapping[int, int], blocks: Iterator[Block]) -> Iterator[Block]:
        """Run all blocks, and save each request's tokens at its start block. `rows` maps requests to their conditional batch row."""
        for number, block in enumerate(blocks):
            starting = {request: row for request, row in rows.items() if self._starts.get(request) == number}
            yield partial(self._keep, starting, block)

    def resuming(self, requests: Sequence[int], blocks: Iterator[Block]) -> Iterator[Block]:
        """Skip the shared blocks for a batch of perturbed passes, which all start at one block."""
        if not all(request in self._saved for request in requests):
            yield from blocks
            return
        by_request = [self._saved[request] for request in requests]
        saved = tuple(torch.cat(stream) for stream in zip(*by_request, strict=True))  # one batch each of video and audio tokens
        for number, block in enumerate(blocks):
            # A skipped block just returns the saved tokens.
            yield block if number >= self._starts[requests[0]] else lambda **_: saved

    def _keep(self, rows: Mapping[int, int], block: Block, **kwargs: Any) -> Streams:
        for request, row in rows.items():
            self._saved[request] = kwargs["hidden_states"][row, None], kwargs["audio_hidden_states"][row, None]
        return block(**kwargs)
