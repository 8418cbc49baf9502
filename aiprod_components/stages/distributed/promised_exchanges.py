"""Let one vote cover a pass's exchanges, which the ranks know from earlier passes.

With that vote every rank promises to take part in all of them. One that cannot go on keeps its promise
with a spare buffer, and reports its failure at the next vote, before any result is used. If a pass
takes another course than promised, all ranks do the same, and then go on with it.
"""

import math
from collections import deque
from typing import NamedTuple

import torch
import torch.distributed as dist
from torch import Tensor

KNOWN_PASSES = 64


class Exchange(NamedTuple):
    """An all-to-all: the rows for each rank and from each rank, and the shape of a row."""

    sent: tuple[int, ...]
    received: tuple[int, ...]
    row: tuple[int, ...]
    dtype: torch.dtype

    @property
    def nbytes(self) -> int:
        """The bytes of its larger side."""
        return max(sum(self.sent), sum(self.received)) * math.prod(self.row) * self.dtype.itemsize

    def run(self, group: dist.ProcessGroup, parts: Tensor, out: Tensor) -> None:
        dist.all_to_all_single(out, parts, list(self.received), list(self.sent), group=group)


class PromisedExchanges:
    """What one rank of a group knows and has promised. All its ranks learn the same passes, from calls that all have finished."""

    def __init__(self) -> None:
        self._known = deque[list[Exchange]](maxlen=KNOWN_PASSES)
        self._passes: list[list[Exchange]] = [[]]  # of this call; the last is under way
        self._promised = deque[Exchange]()
        self._spare = torch.empty(0, dtype=torch.uint8)

    def begin_pass(self) -> None:
        self._passes.append([])

    def take(self, exchange: Exchange) -> bool:
        """Note the next exchange, and return whether it was promised."""
        self._passes[-1].append(exchange)
        if not self._promised or self._promised[0] != exchange:
            return False
        self._promised.popleft()
        return True

    def foresee(self, device: torch.device) -> list[Exchange]:
        """Return what follows in all known passes that began like this one, and reserve the spare buffer."""
        made = self._passes[-1]
        endings = [known[len(made) :] for known in self._known if known[: len(made)] == made]
        following: list[Exchange] = []
        for first, *others in zip(*endings, strict=False):
            if any(other != first for other in others):
                break
            following.append(first)
        # A first pass reserves it too, so that the second needs no more memory.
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
            rows = self._spare[: exchange.nbytes].view(exchange.dtype).view(-1, *exchange.row)
            exchange.run(group, rows[: sum(exchange.sent)], rows[: sum(exchange.received)])

    def learn(self) -> None:
        """Remember the passes of this call, which all ranks have finished."""
        for made in filter(None, self._passes):
            if made in self._known:
                self._known.remove(made)
            self._known.append(made)

    def end_call(self) -> None:
        self._passes = [[]]
        self._spare = torch.empty(0, dtype=torch.uint8)
