"""Let a pass decide what its transformer calls as its blocks, so that it can skip some or keep their results."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from torch import nn

Route = Callable[[Iterator[Any]], Iterator[Any]]  # the blocks -> what is called in their place


class RoutedBlocks(nn.ModuleList):
    """A transformer's blocks. They get no hooks, so they compile as they do without a route."""

    _route: Route | None = None

    def __iter__(self) -> Iterator[Any]:
        blocks: Iterator[Any] = super().__iter__()
        return blocks if self._route is None else self._route(blocks)

    @contextmanager
    def routed(self, route: Route) -> Iterator[None]:
        """Take this route in the pass that is made inside."""
        self._route = route
        try:
            yield
        finally:
            self._route = None
