"""Save work in skip guidance (STG): start the perturbed pass at its first perturbed block.

STG adds a "perturbed" forward pass, which skips self-attention in some blocks. The blocks before the first such block
are "shared": there, the perturbed pass would compute the same as the conditional pass (the normal pass with the prompt).
So the perturbed pass can start from the tokens that the conditional pass had after the shared blocks.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import torch

from aiprod_components.stages.block_cache import Streams

Block = Callable[..., Streams]  # a transformer block, which returns the video tokens and the audio tokens


class SharedBlocks:
    """Saves tokens during the conditional passes of one step, and hands them to its perturbed passes.

    `first_perturbed` maps each request's id to the index of its first perturbed block.
    `saving_tokens` is for conditional passes, and `skipping_shared` for perturbed passes. Both take the transformer's blocks, and yield
    a replacement for each block. The transformer's loop then calls the replacements (see `hf/routed_blocks.py`).
    """

    def __init__(self, first_perturbed: Mapping[int, int]) -> None:
        self._first_perturbed = first_perturbed
        self._saved: dict[int, Streams] = {}

    def saving_tokens(self, rows: Mapping[int, int], blocks: Iterator[Block]) -> Iterator[Block]:
        """Run all blocks, and save each request's tokens before its first perturbed block.

        `rows` maps each request's id to the row of its conditional pass in the batch.
        """
        for number, block in enumerate(blocks):
            starting = {request: row for request, row in rows.items() if self._first_perturbed.get(request) == number}
            yield partial(self._save_and_run, starting, block)

    def skipping_shared(self, requests: Sequence[int], blocks: Iterator[Block]) -> Iterator[Block]:
        """Skip the shared blocks for a batch of perturbed passes, which all start at one block."""
        if not all(request in self._saved for request in requests):  # without saved tokens to start from, run all blocks
            yield from blocks
            return
        by_request = [self._saved[request] for request in requests]
        saved = tuple(torch.cat(stream) for stream in zip(*by_request, strict=True))  # one batch each of video and audio tokens
        for number, block in enumerate(blocks):
            # A skipped block just returns the saved tokens.
            yield block if number >= self._first_perturbed[requests[0]] else lambda **_: saved

    def _save_and_run(self, rows: Mapping[int, int], block: Block, **kwargs: Any) -> Streams:
        """Save the block's input tokens for the requests in `rows`, each as a batch of one row. Then run the block."""
        for request, row in rows.items():
            self._saved[request] = kwargs["hidden_states"][row, None], kwargs["audio_hidden_states"][row, None]
        return block(**kwargs)
