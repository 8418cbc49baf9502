"""Describe a machine with null GPUs, and make the environment of a program that runs on it."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

from testbed.null_gpu.build import BUILT, LIBRARY, build_library

SITE = Path(__file__).with_name("site")
REPOSITORY = Path(__file__).parents[2]
PYTHON = (sys.executable, "-m", "testbed.null_gpu.python")  # for programs that compute in their main thread


@dataclass(frozen=True)
class Model:
    """A model of card, as its driver describes it."""

    name: str
    capability: tuple[int, int]
    mebibytes: int


MODELS = {
    "T4": Model("Tesla T4", (7, 5), 14_913),
    "4080": Model("NVIDIA GeForce RTX 4080", (8, 9), 15_944),
    "4090": Model("NVIDIA GeForce RTX 4090", (8, 9), 24_080),
    "L40S": Model("NVIDIA L40S", (8, 9), 45_460),
    "A100": Model("NVIDIA A100-SXM4-80GB", (8, 0), 81_154),
    "H100": Model("NVIDIA H100 80GB HBM3", (9, 0), 81_079),
    "B200": Model("NVIDIA B200", (10, 0), 182_631),
}


def environment_for(gpu: str, *, ledger: Path, count: int = 1, is_mig: bool = False) -> dict[str, str]:
    """Return the variables for a machine with `count` cards. Processes with the same `ledger` share them.

    With `is_mig` the cards word a lack of memory as a MIG slice does.
    """
    model = MODELS[gpu]
    library = build_library()
    description = (model.name, *model.capability, model.mebibytes << 20, count, int(is_mig))
    paths = (str(SITE), str(REPOSITORY), os.environ.get("PYTHONPATH"))
    return {
        **os.environ,
        "NULL_CARD": ";".join(map(str, description)),
        "NULL_CARD_LEDGER": str(ledger),
        "LD_PRELOAD": str(library / LIBRARY),
        "LD_LIBRARY_PATH": str(library),
        "TRITON_LIBCUDA_PATH": str(library),
        "TRITON_CACHE_DIR": str(BUILT / "triton"),
        "PYTHONFAULTHANDLER": "1",
        "OMP_NUM_THREADS": "1",
        "PYTHONPATH": os.pathsep.join(filter(None, paths)),
        "AIPROD_START_CACHE_GB": "0",  # converted weights have no numbers, and must not be kept
    }
