"""Write the configs from which `aiprod fit` plans without the hub, from the models at true size."""

import json
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from aiprod.capacity.shipped_configs import FILE
from aiprod_components.architectures.hf.hub_folder import METADATA_EXTENSIONS
from aiprod_components.hub.catalogue import CATALOGUE
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import write_true_model

UNKNOWN_SIZES = ("ltx2.5",)
OF_THE_WRITER = ("_diffusers_version", "transformers_version", "_name_or_path")


def write_configs(folder_of: Callable[[str], Path]) -> None:
    """Write each distinct content once, with all places that have it."""
    files: dict[str, Path] = {}
    for name in CATALOGUE:
        if name not in UNKNOWN_SIZES:
            files.update(_files_of(name, folder_of(name)))
    entries: dict[str, Any] = {}
    for place, file in sorted(files.items()):
        owner, model, path = place.split("/", 2)
        content = _read(file)
        entry = entries.setdefault(json.dumps(content), {"paths": {}, "content": content})
        entry["paths"].setdefault(f"{owner}/{model}", []).append(path)
    FILE.write_text("".join(f"{json.dumps(entry)}\n" for entry in entries.values()))


def _files_of(name: str, folder: Path) -> Iterator[tuple[str, Path]]:
    """Yield a model's configs by ORG/NAME/PATH, also of the parts that are published apart."""
    published = CATALOGUE[name]
    apart = published.args
    for file in folder.rglob("*"):
        if file.suffix not in METADATA_EXTENSIONS:
            continue
        path = file.relative_to(folder)
        if "upsampler" in apart and path.parent.name == "latent_upsampler":
            yield f"{apart['upsampler']}/{path}", file
        elif "text_model" in apart and path.parent.name in ("text_encoder", "tokenizer"):
            yield f"{apart['text_model']}/{path.name}", file
        else:
            yield f"{published.repository}/{path}", file
    if "distilled_lora" in apart:
        yield apart["distilled_lora"], folder / "loras/distilled.safetensors"


def _read(file: Path) -> Any:
    data = file.read_bytes()
    if file.suffix == ".safetensors":
        return json.loads(data[8 : 8 + int.from_bytes(data[:8], "little")])
    if file.suffix == ".json":
        return {key: value for key, value in json.loads(data).items() if key not in OF_THE_WRITER}
    return data.decode()


def main() -> None:
    with TemporaryDirectory() as scratch:
        tiny = cache(lambda name: write_model(name, Path(scratch, "tiny", name)))
        write_configs(lambda name: write_true_model(name, Path(scratch, name), tiny=tiny))


if __name__ == "__main__":
    main()
