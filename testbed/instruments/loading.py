"""Load a denoiser in this process, and print what that took as JSON. Linux only.

python -P loading.py FOLDER PRECISION

It is run by its path, so that it can measure another checkout too.
"""

import json
import mmap
import re
import sys
import time
import zlib
from importlib import import_module
from pathlib import Path

import torch

from aiprod_components.architectures import make_family
from aiprod_components.stages import make_stage

IMPORTS = ("diffusers.pipelines.wan.pipeline_wan", "aiprod_components.architectures.diffusers.denoiser")


def measure(folder: str, precision: str) -> dict[str, float]:
    """Return the CPU seconds and the rise of resident memory after the imports, and a checksum of the weights."""
    for module in IMPORTS:
        import_module(module)
    Path("/proc/self/clear_refs").write_text("5")  # the peak starts anew
    before = _status("VmRSS")
    began = time.process_time()
    family = make_family("wan", weights=folder, precision=precision)
    _ = family.fingerprint
    stage = make_stage("denoiser", family, device=torch.device("cpu"))
    named = stage._transformers.modules["transformer"].state_dict()
    weights = [named[name].flatten().view(torch.uint8) for name in sorted(named)]
    for weight in weights:
        weight[:: mmap.PAGESIZE].sum()  # reads mapped weights, as their copy to a card would
    return {
        "cpu_seconds": round(time.process_time() - began, 2),
        "peak_bytes": _status("VmHWM") - before,
        "checksum": zlib.crc32(str([zlib.crc32(weight.numpy()) for weight in weights]).encode()),
    }


def _status(name: str) -> int:
    return 1024 * int(re.findall(rf"{name}:\s*(\d+) kB", Path("/proc/self/status").read_text())[0])


if __name__ == "__main__":
    json.dump(measure(*sys.argv[1:]), sys.stdout)
