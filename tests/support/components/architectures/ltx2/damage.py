"""Damage a checkpoint, and return its refusal."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError, ConfigError

Harm = Callable[[Path], Any]
WEIGHTS = "diffusion_pytorch_model.safetensors"


def told(name: str, **fields: Any) -> Harm:
    """A JSON file that says this and that otherwise; an object keeps what else it says."""

    def harm(folder: Path) -> None:
        said = json.loads((folder / name).read_text())
        for key, value in fields.items():
            said[key] = said.get(key, {}) | value if isinstance(value, dict) else value
        (folder / name).write_text(json.dumps(said))

    return harm


def in_parts(*, lost: str | None = None, misplaced: bool = False, index: bool = True) -> Harm:
    """The transformer in two files and an index, of which something is wrong."""

    def harm(folder: Path) -> None:
        place = folder / "transformer"
        weights = load_file(place / WEIGHTS)
        (place / WEIGHTS).unlink()
        files = [f"diffusion_pytorch_model-0000{number}-of-00002.safetensors" for number in (1, 2)]
        of = {name: files[position % 2] for position, name in enumerate(sorted(weights))}
        for file in files:
            save_file({name: weights[name] for name in of if of[name] == file}, place / file)
        if misplaced:
            of["proj_in.weight"] = next(file for file in files if file != of["proj_in.weight"])
        if index:
            (place / f"{WEIGHTS}.index.json").write_text(json.dumps({"metadata": {}, "weight_map": of}))
        if lost is not None:
            (place / lost).unlink()

    return harm


def refusal(folder: Path, **options: Any) -> str:
    with pytest.raises((CheckpointError, ConfigError)) as caught:
        make_family("ltx2", weights=str(folder), **options)
    return caught.value.message
