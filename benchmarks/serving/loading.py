"""Measure the start of a true-size Wan 2.1 1.3B denoiser that is stored in float32; writes results/loading.json.

python -m benchmarks.serving.loading [--beside CHECKOUT]

Each start is a new process with one thread on the CPU, whose files are not in the page cache. The
weights are random. `--beside` also prints another checkout's figures in bfloat16. It needs Linux, 11 GB
in the temporary folder beside a fifth of its disk, and 5 GB of memory.
"""

import json
import math
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod.capacity.sample_requests import smallest_request
from aiprod_components import start_cache
from aiprod_components.architectures import make_family
from aiprod_components.models.configs import shapes_in
from benchmarks.measuring import ROOT, read_options, save
from testbed.instruments import loading
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import write_true_model

PRECISIONS = ("bfloat16", "float8")


def write_wan(scratch: Path) -> Path:
    """Write the model. Only what a denoiser reads has numbers."""
    folder = write_true_model("wan2.1-1.3b", scratch / "wan", tiny=lambda name: write_model(name, scratch / name))
    for part in ("transformer", "vae"):
        _fill_with_float32(next((folder / part).glob("*.safetensors")))
    return folder


def _fill_with_float32(path: Path) -> None:
    header: dict[str, Any] = {}
    size = 0
    for key, shape in shapes_in(path).items():
        end = size + 4 * math.prod(shape)
        header[key] = {"dtype": "F32", "shape": shape, "data_offsets": [size, end]}
        size = end
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    numbers = 0.02 * torch.randn(1_000_003, generator=torch.Generator().manual_seed(0))
    block = numbers.numpy().tobytes()
    with path.open("wb") as file:
        file.write(len(text).to_bytes(8, "little") + text)
        while size:
            size -= file.write(block[:size])


def start(folder: Path, precision: str, *, checkout: Path = ROOT) -> dict[str, float]:
    """Load the denoiser in a new process, with a start cache for this precision."""
    for path in filter(Path.is_file, folder.parent.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    cache = {start_cache.FOLDER_VARIABLE: str(folder.parent / precision), start_cache.LIMIT_VARIABLE: "10"}
    environment = os.environ | cache | {"PYTHONPATH": str(checkout), "OMP_NUM_THREADS": "1"}
    command = [sys.executable, "-P", loading.__file__, folder, precision]
    return json.loads(subprocess.check_output(command, cwd=checkout, env=environment))


def fitted_bytes(folder: Path, precision: str) -> int:
    """Return the denoiser's weights as `aiprod fit` shows them."""
    family = make_family("wan", weights=str(folder), precision=precision)
    plan = smallest_request(family).plan(family)
    return Rehearsal(family, plan, find_gpu("H100")).stages["denoiser"].weight_bytes


def main() -> None:
    options = read_options(__doc__, beside="")
    rows: list[dict[str, Any]] = []
    with TemporaryDirectory() as scratch:
        folder = write_wan(Path(scratch))
        for precision in PRECISIONS:
            row: dict[str, Any] = {"precision": precision, "fit_bytes": fitted_bytes(folder, precision)}
            row["first"] = start(folder, precision)
            row["second"] = start(folder, precision)
            rows.append(row)
            is_compared = options.beside and precision == "bfloat16"
            other = {"beside": start(folder, precision, checkout=Path(options.beside).absolute())} if is_compared else {}
            sys.stdout.write(f"{json.dumps(row | other)}\n")
    save("loading", {"starts": rows}, packages=("torch", "diffusers"))


if __name__ == "__main__":
    main()
