"""Write models of true size for the null GPU: `python -m testbed.null_gpu.models FOLDER MODEL...`. Their weights are holes."""

import json
import math
import sys
from pathlib import Path

from aiprod_components.models.configs import shapes_in
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import NAMED_LTX2, write_header, write_true_lora, write_true_model

SHARD_BYTES = 5e9  # as they are published; Linux maps no file for writing that exceeds main memory
LORA = "lightning_4steps"
RANK = 64
ONE = b"\x80\x3f"  # in bfloat16


def true_model(name: str, folder: Path) -> Path:
    """Return the folder of a model, which is written unless it is there. One of diffusers has a LoRA in `loras/`."""
    model = folder / name
    if model.exists():
        return model
    write_true_model(name, model, tiny=lambda tiny: folder / tiny if (folder / tiny).exists() else write_model(tiny, folder / tiny))
    if name not in NAMED_LTX2:
        write_true_lora(model, model / f"loras/{LORA}.safetensors", rank=RANK)
    for file in list(model.glob("*/*.safetensors")):
        if file.stat().st_size > SHARD_BYTES:
            _split_into_shards(file)
        else:
            _fill_deviations(file)
    return model


def _fill_deviations(file: Path) -> None:
    """Write ones for the numbers by which a VAE divides its latents."""
    with file.open("r+b") as content:
        length = int.from_bytes(content.read(8), "little")
        entry = json.loads(content.read(length)).get("latents_std")
        if entry is not None and entry["dtype"] == "BF16":
            content.seek(8 + length + entry["data_offsets"][0])
            content.write(ONE * math.prod(entry["shape"]))


def _split_into_shards(file: Path) -> None:
    shards: dict[str, dict[str, list[int]]] = {}
    total = 0
    for key, shape in shapes_in(file).items():
        shards.setdefault(f"{file.stem}-{int(total // SHARD_BYTES) + 1:05}.safetensors", {})[key] = list(shape)
        total += 2 * math.prod(shape)
    for name, shapes in shards.items():
        write_header(file.with_name(name), shapes)
    index = {"metadata": {"total_size": total}, "weight_map": {key: name for name, shapes in shards.items() for key in shapes}}
    file.with_name(f"{file.name}.index.json").write_text(json.dumps(index))
    file.unlink()


if __name__ == "__main__":
    for each in sys.argv[2:]:
        true_model(each, Path(sys.argv[1]))
