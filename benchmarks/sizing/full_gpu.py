"""Count the weights that a video moves, and the jobs that LoRAs fail, on a simulated GPU.

python -m benchmarks.sizing.full_gpu [--card 80] [--jobs 200]

Tiny models run through the real stages and the real `GPU`. For the first count, their networks and
calls take a hundredth of the rehearsed bytes of distilled LTX-2.3. Writes results/full_card.json.
"""

import gc
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

import torch
from safetensors.torch import save_file

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod.local import device_stages
from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.errors import DeviceMemoryError
from aiprod_components.families.base import Family
from aiprod_components.families.weight_sizes import BYTES_PER_PARAMETER
from aiprod_components.local import run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Plan
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.stages.vae_memory import budget_of_replica
from benchmarks.measuring import read_options, save
from testbed.models.tiny_diffusers import write_model
from testbed.models.tiny_ltx2 import make_folder
from testbed.models.true_sizes import write_true_model
from testbed.pretend_device import MEMORY, PRETEND

SCALE = 100
FULL_HD = {"width": 1920, "height": 1088, "num_frames": 121}
TINY = {"width": 64, "height": 64, "num_frames": 9}
ROOM_FOR = 5  # LoRAs
RANK = 256


def main() -> None:
    options = read_options(__doc__, card=80.0, jobs=200)
    torch.set_num_threads(1)
    with TemporaryDirectory() as scratch:
        result = count_failed(Path(scratch), jobs=options.jobs)
        gc.collect()
        result |= count_moved(Path(scratch), memory=options.card * 1e9)
    sys.stdout.write("".join(f"{name}: {value}\n" for name, value in result.items()))
    save("full_card", result, packages=("torch", "diffusers"))


def count_moved(scratch: Path, *, memory: float) -> dict[str, Any]:
    """Return the gigabytes at true size that each of three videos moves, in both directions together."""
    true = make_family("ltx2", weights=str(write_true_model("ltx2.3-distilled", scratch / "true", tiny=Path)))
    room = budget_of_replica(true, "vae_decoder", process=[(true, stage) for stage in stages_of(true)], memory=memory)
    rehearsal = Rehearsal(true, _plan(true, **FULL_HD))
    working = {stage: rehearsal.needs_in(room, stage).working_bytes for stage in stages_of(true)}
    load = FolderFamily.load

    def load_scaled(family: FolderFamily, name: str, **options: Any) -> Any:
        network = load(family, name, **options)
        size = BYTES_PER_PARAMETER * true.count_weights(name) // SCALE - sum(each.nbytes for each in network.parameters())
        network.register_buffer("ballast", torch.empty(max(size, 0), dtype=torch.uint8), persistent=False)
        return network

    def make_scaled(name: str, family: Family, **options: Any) -> _ScaledStage:
        return _ScaledStage(make_stage(name, family, **options), working[name] // SCALE)

    folder = make_folder(scratch / "tiny", "2.3")
    tiny = make_family("ltx2", weights=str(folder), variant="distilled", precision="float32")
    MEMORY.limit = MEMORY.live + int(memory / SCALE)
    stages = device_stages.DeviceStages(tiny, device=PRETEND)
    with patch.object(FolderFamily, "load", load_scaled), patch.object(device_stages, "make_stage", make_scaled):
        stages.load(stages_of(tiny))
    moved: list[float] = []
    for _ in range(3):
        MEMORY.copied_out = MEMORY.copied_in = 0
        run_plan(_plan(tiny, **TINY), stages=stages)
        moved.append(_true_gb(MEMORY.copied_out + MEMORY.copied_in))
    return {"card_gb": memory / 1e9, "on_card_gb": _true_gb(MEMORY.live), "moved_gb": moved}


class _ScaledStage:
    """A tiny stage whose calls first take so many bytes of the device."""

    def __init__(self, stage: Any, working: int) -> None:
        self._stage = stage
        self._working = working

    def run(self, call: Any, progress: Any) -> Any:
        torch.empty(self._working, dtype=torch.uint8, device=PRETEND)
        return self._stage.run(call, progress)


def count_failed(scratch: Path, *, jobs: int) -> dict[str, Any]:
    """Return how many jobs fail, each with another LoRA, when the denoiser has the card to itself."""
    folder = write_model("wan-2.1", scratch / "wan")
    family = make_family("wan", weights=str(folder), precision="float32")
    host = device_stages.DeviceStages(family, device=torch.device("cpu"))
    gpu = device_stages.DeviceStages(family, device=PRETEND)
    stages: Any = {stage: (gpu if stage == "denoiser" else host)[stage] for stage in stages_of(family)}
    failed = 0
    for number in range(jobs):
        size = _write_lora(family, file := folder / f"loras/style{number}.safetensors")
        fields = TINY | {"num_frames": 5, "num_inference_steps": 1, "guidance_scale": 1}
        try:
            run_plan(_plan(family, **fields, loras=[{"name": file.stem}]), stages=stages)
        except DeviceMemoryError:
            failed += 1
        file.unlink()
        if number == 0:
            MEMORY.limit = MEMORY.peak + (ROOM_FOR - 1) * size
    return {"jobs": jobs, "failed": failed}


def _write_lora(family: Family, file: Path) -> int:
    """Write a LoRA for the linear layers of the blocks, and return its bytes."""
    factors: dict[str, torch.Tensor] = {}
    for layer, shape in family.changeable_shapes("denoiser").items():
        if layer.startswith("blocks") and len(shape) == 2:
            factors[f"{layer}.lora_A.weight"] = torch.randn(RANK, shape[1]) / RANK
            factors[f"{layer}.lora_B.weight"] = torch.randn(shape[0], RANK) / RANK
    file.parent.mkdir(exist_ok=True)
    save_file(factors, file)
    return sum(each.nbytes for each in factors.values())


def _plan(family: Family, **fields: Any) -> Plan:
    return parse_request({"prompt": "a red ball", "seed": 0, **fields}, family=family).plan(family)


def _true_gb(nbytes: int) -> float:
    return round(nbytes * SCALE / 1e9, 1)


if __name__ == "__main__":
    main()
