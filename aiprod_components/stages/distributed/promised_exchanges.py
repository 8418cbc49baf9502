"""Save synchronization between ranks: vote once for all all-to-all exchanges of a forward pass, instead of before each.

An "exchange" is an all-to-all between the ranks. It hangs if one rank has failed and does not take part. So the ranks
first "vote": they all-reduce their status, to learn whether any rank has failed (`rank_votes.py`).

Earlier forward passes show which exchanges a pass will make. So with a single vote, each rank can promise to take part
in all of those exchanges. A rank that then fails keeps its promise by exchanging meaningless data from a spare buffer.
It reports the failure at the next vote, before any result is used.

The prediction can be wrong: a pass may need an exchange that is not the next promised one. Then all ranks first make
the remaining promised exchanges with meaningless data, and continue afterwards.
"""

import math
from collections import deque
from typing import NamedTuple

import torch
import torch.distributed as dist
from torch import Tensor

MAX_KNOWN_PASSES = 64  # max number of forward passes whose exchanges are remembered


class Exchange(NamedTuple):
    """Describes an all-to-all: the number of rows sent to and received from each rank, and the shape of a row."""

    sent: tuple[int, ...]
    received: tuple[int, ...]
    row_shape: tuple[int, ...]
    dtype: torch.dtype

    @property
    def nbytes(self) -> int:
        """Return the bytes sent or the bytes received, whichever are more."""
        return max(sum(self.sent), sum(self.received)) * math.prod(self.row_shape) * self.dtype.itemsize

    def run(self, group: dist.ProcessGroup, parts: Tensor, out: Tensor) -> None:
        """Send the rows of `parts` to the ranks, and receive the ranks' rows into `out`."""
        dist.all_to_all_single(out, parts, list(self.received), list(self.sent), group=group)


class PromisedExchanges:
    """Tracks the exchanges that one rank has seen in earlier passes, and those that it has promised.

    All ranks must predict the same exchanges. They do, because a rank remembers the passes of a call only after all
    ranks have finished that call.
    """

    def __init__(self) -> None:
        self._known_passes = deque[list[Exchange]](maxlen=MAX_KNOWN_PASSES)  # the exchanges of each remembered pass
        self._current_passes: list[list[Exchange]] = [[]]  # the exchanges of each pass of this call; the last is under way
        self._promised = deque[Exchange]()  # the promised exchanges that are still to be made, in order
        self._spare = torch.empty(0, dtype=torch.uint8)  # the spare buffer

    def begin_pass(self) -> None:
        self._current_passes.append([])

    def record(self, exchange: Exchange) -> bool:
        """Record the next exchange, and return whether it was promised."""
        self._current_passes[-1].append(exchange)
        if not self._promised or self._promised[0] != exchange:
            return False
        self._promised.popleft()
        return True

    def predict_remaining(self, device: torch.device) -> list[Exchange]:
        """Predict the remaining exchanges of this pass: those on which all known passes that began like this one agree.

        Also allocates a spare buffer that is large enough for any of them.
        """
        made = self._current_passes[-1]
        endings = [known[len(made) :] for known in self._known_passes if known[: len(made)] == made]
        following: list[Exchange] = []
        for first, *others in zip(*endings, strict=False):
            if any(other != first for other in others):
                break
            following.append(first)
        # Allocate the buffer in the very first pass too, although nothing is promised then, so that the second pass
        # needs no more memory.
        nbytes = max(each.nbytes for each in (made[-1], *following))
        if nbytes > len(self._spare):
            self._spare = torch.empty(nbytes, dtype=torch.uint8, device=device)
        return following

    def promise(self, exchanges: list[Exchange]) -> None:
        self._promised = deque(exchanges)

    def settle(self, group: dist.ProcessGroup) -> None:
        """Take part in the exchanges that are still promised, with meaningless data. This takes no memory."""
        while self._promised:
            exchange = self._promised.popleft()
            rows = self._spare[: exchange.nbytes].view(exchange.dtype).view(-1, *exchange.row_shape)
            exchange.run(group, rows[: sum(exchange.sent)], rows[: sum(exchange.received)])

    def learn(self) -> None:
        """Remember the passes of this call, which all ranks have finished."""
        for made in filter(None, self._current_passes):
            if made in self._known_passes:
                self._known_passes.remove(made)
            self._known_passes.append(made)

    def end_call(self) -> None:
        self._current_passes = [[]]
        self._spare = torch.empty(0, dtype=torch.uint8)
