"""Train on several ranks, each in a process of its own."""

import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import torch.distributed as dist

from aiprod.training.finetune.planner import Run
from aiprod.training.finetune.run import train_run
from tests.support.aiprod.training.runs import Killed, Quiet
from tests.support.forked import forked_after

RANKS = 2


def take_part(work: Callable[[], object], rank: int, meeting: str) -> None:
    dist.init_process_group("gloo", init_method=f"file://{meeting}", rank=rank, world_size=RANKS)
    try:
        with suppress(Killed):
            work()
    finally:
        dist.destroy_process_group()


def on_ranks(work: Callable[[], object], *, meeting: Path) -> None:
    # Torch imports the first two when an optimizer is made and weights are sharded: seconds in each process.
    forked = forked_after("torch._dynamo", "torch.distributed.fsdp", "aiprod.training.finetune.run", __name__)
    processes = [forked.Process(target=take_part, args=(work, rank, str(meeting))) for rank in range(RANKS)]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    assert [process.exitcode for process in processes] == [0] * RANKS


def train_together(run: Run, *, meeting: Path, steps: int | None = None) -> None:
    on_ranks(partial(train_run, run, watcher=Quiet(steps)), meeting=meeting)


def losses(folder: Path) -> list[float]:
    return [json.loads(line)["loss"] for line in (folder / "log.jsonl").read_text().splitlines()]
