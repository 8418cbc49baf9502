"""When a rank dies, hangs or fails, callers get an error soon and nobody waits for ever."""

import logging
import multiprocessing
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import product

import pytest
import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.errors import InvalidRequestError, RankRefusalError, UnavailableError
from aiprod_components.stages.distributed.rank_group import Factory, RankGroup, Ranks, RankSetup, without_compiling
from aiprod_components.stages.distributed.rank_votes import vote_ready
from tests.support.components.architectures.ltx2.rank_processes import CPU, RankProcess

SOON = 30.0  # seconds, of a machine that does much else


class Adder:
    """Sums over the ranks; numbers of certain values do harm."""

    def __init__(self, device: torch.device) -> None:
        self._rank = 0

    def share(self, group: dist.ProcessGroup) -> None:
        self._rank = group.rank()

    def add(self, numbers: list[Tensor], *, label: str) -> tuple[Tensor, str]:
        if label in ("refused", f"refused by {self._rank}"):
            raise InvalidRequestError("that is no label")
        if label == f"unavailable on {self._rank}":
            raise UnavailableError("the store is away")
        if label == f"fails on {self._rank}":
            raise KeyError(label)
        total = torch.stack(numbers).sum(dim=0) * (self._rank + 1)
        self._fill(label, "before")
        vote_ready()
        dist.all_reduce(total)
        self._fill(label, "after")
        return total, label

    def count_compiling(self) -> int:
        count = torch.compile(lambda zero: zero + int(torch.compiler.is_compiling()), backend="eager")(torch.zeros(1))
        vote_ready()
        dist.all_reduce(count)
        return int(count)

    def log_to(self, path) -> None:
        if self._rank:
            logging.getLogger("aiprod_components").addHandler(logging.FileHandler(path))

    def _fill(self, label: str, moment: str) -> None:
        if f"{self._rank} is full {moment}" in label:
            raise torch.OutOfMemoryError("no room")
        if f"{self._rank} blames a file {moment}" in label:
            raise InvalidRequestError("that is no LoRA") from torch.OutOfMemoryError("no room")


@contextmanager
def two(factory: Factory, *, timeout: float = 60.0) -> Iterator[tuple[RankGroup, RankProcess]]:
    started: list[RankProcess] = []

    def launch(factory: Factory, setup: RankSetup) -> RankProcess:
        started.append(RankProcess(factory, setup, modules=(__name__,)))
        return started[0]

    group = RankGroup(factory, Ranks(2, launch, timeout), device=CPU)
    try:
        yield group, started[0]
    finally:
        group.close()
        started[0].wait_for_end()


def add(group: RankGroup, label: str = "fine") -> tuple[Tensor, str]:
    return group.call("add", [torch.ones(3)] * 2, label=label)


def test_all_ranks_are_given_the_same_refuse_together_and_leave_in_order() -> None:
    with two(Adder) as (group, follower):
        total, label = add(group)
        assert (total.tolist(), label) == ([6.0, 6.0, 6.0], "fine")  # 2 of rank 0, 4 of rank 1
        halves = group.call("add", [torch.full((2, 2), 0.5, dtype=torch.bfloat16), torch.tensor([[True, False]] * 2)], label="kinds")[0]
        assert halves.tolist() == [[4.5, 1.5], [4.5, 1.5]]
        with pytest.raises(InvalidRequestError):
            add(group, "refused")
        for rank, error in enumerate((InvalidRequestError, RankRefusalError)):
            with pytest.raises(error):
                add(group, f"refused by {rank}")
        assert add(group)[0].tolist() == [6.0, 6.0, 6.0]
    assert group.failure is None and not dist.is_initialized() and not follower.is_alive
    with pytest.raises(UnavailableError, match="the ranks have ended"):
        add(group)


def test_what_is_unavailable_to_one_rank_fails_that_call_alone_and_the_reason_is_logged(tmp_path) -> None:
    with two(Adder) as (group, _):
        group.call("log_to", tmp_path / "log")
        for rank, reason in enumerate(("the store is away", "another rank refused")):
            with pytest.raises(UnavailableError, match=reason):
                add(group, f"unavailable on {rank}")
            assert add(group)[0].tolist() == [6.0, 6.0, 6.0]
    assert (tmp_path / "log").read_text() == "rank 1 refused add with UnavailableError (field: None)\n"


def test_running_out_of_memory_on_any_rank_fails_that_call_alone() -> None:
    ways = [[f"{rank} {way}" for way in ("is well", "is full before", "is full after", "blames a file before")] for rank in (0, 1)]
    with two(Adder) as (group, follower):
        for label in list(map(", ".join, product(*ways)))[1:]:
            with pytest.raises(torch.OutOfMemoryError):
                add(group, label)
            assert add(group)[0].tolist() == [6.0, 6.0, 6.0], label
        assert group.failure is None and follower.is_alive


def test_a_rank_that_dies_while_nobody_asks_is_noticed() -> None:
    with two(Adder) as (group, follower):
        follower.signal(signal.SIGKILL)
        assert within(SOON, lambda: group.failure is not None)
        with pytest.raises(UnavailableError, match="rank 1 has ended"):
            add(group)


def test_a_rank_that_dies_in_a_call_ends_the_call() -> None:
    with two(Adder, timeout=600.0) as (group, follower):
        follower.signal(signal.SIGSTOP)
        threading.Timer(0.5, follower.signal, [signal.SIGKILL]).start()
        started = time.monotonic()
        with pytest.raises(UnavailableError):
            add(group)
        assert time.monotonic() - started < SOON
        assert group.failure is not None


def test_a_rank_that_hangs_is_waited_for_no_longer_than_the_timeout() -> None:
    with two(Adder, timeout=3.0) as (group, follower):
        add(group)
        follower.signal(signal.SIGSTOP)
        started = time.monotonic()
        with pytest.raises(UnavailableError):
            add(group)
        assert time.monotonic() - started < SOON
        assert within(SOON, lambda: not follower.is_alive), "it is ended, stopped as it is"


@pytest.mark.parametrize(("rank", "error"), [(0, KeyError), (1, UnavailableError)])
def test_an_error_of_one_rank_alone_ends_them_all(rank: int, error: type[Exception]) -> None:
    with two(Adder) as (group, follower):
        with pytest.raises(error):
            add(group, f"fails on {rank}")
        assert group.failure is not None
        assert within(SOON, lambda: not follower.is_alive)


def test_a_rank_that_cannot_be_made_is_an_error_at_the_start() -> None:
    with pytest.raises(UnavailableError), two(Unmade):
        raise AssertionError("it was made")


class Unmade(Adder):
    """Can be made by rank 0 alone."""

    def __init__(self, device: torch.device) -> None:
        super().__init__(device)
        if multiprocessing.parent_process() is not None:
            raise KeyError("not here")


def within(seconds: float, holds: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if holds():
            return True
        time.sleep(0.05)
    return False


@pytest.mark.slow
def test_no_rank_compiles_while_the_first_does_not() -> None:
    with two(Adder) as (group, _):
        with without_compiling():
            assert group.call("count_compiling") == 0
        assert group.call("count_compiling") == 2
