"""Read what the processes of a machine have done on its null GPUs. `libraries/machine.c` writes it."""

import os
from dataclasses import dataclass
from pathlib import Path

import numpy as np

MAX_GPUS = 8
COUNTS = ("launches", "bad_grids", "convolutions", "fallbacks", "out_of_memory", "bytes_in", "bytes_out")
PROCESS = np.dtype([("pid", "i8"), *((name, "i8") for name in COUNTS), ("used", "i8", MAX_GPUS)])
HEAD = np.dtype([("count", "i8"), ("peaks", "i8", MAX_GPUS)])


@dataclass(frozen=True)
class Ledger:
    """The sums of all processes.

    fallbacks      convolutions on cuDNN's slow engine
    out_of_memory  allocations that failed, also where torch caught the error itself
    peaks          the most bytes that each card has held, with the driver's own
    cards          the cards on which each process has taken memory, by its id
    """

    launches: int
    bad_grids: int
    convolutions: int
    fallbacks: int
    out_of_memory: int
    bytes_in: int
    bytes_out: int
    peaks: list[int]
    cards: dict[int, list[int]]


def read_ledger(file: Path | None = None) -> Ledger:
    """Read a machine's ledger, by default that of the machine on which this process runs."""
    content = (file or Path(os.environ["NULL_CARD_LEDGER"])).read_bytes()
    (head,) = np.frombuffer(content, HEAD, count=1)
    processes = np.frombuffer(content, PROCESS, offset=HEAD.itemsize)[: head["count"]]
    gpus = {int(each["pid"]): np.flatnonzero(each["used"]).tolist() for each in processes if each["used"].any()}
    counts = {name: int(processes[name].sum()) for name in COUNTS}
    return Ledger(**counts, peaks=head["peaks"].tolist(), cards=gpus)
