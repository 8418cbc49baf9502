"""Read a user's file from `torch.save` without running any code from it."""

import pickle
from pathlib import Path
from typing import Any

import torch

from aiprod_components.errors import CheckpointError
from aiprod_components.files.unfinished_downloads import check_torch_file

OLD_FORMAT_MAGIC = b"\x80\x02\x8a\x0al\xfc\x9cF\xf9 j\xa8P\x19"  # how a file begins that torch wrote before version 1.6


def read_torch_file(file: Path) -> Any:
    """Return the file's content, on the CPU. Raises CheckpointError, and what `torch.load` raises."""
    check_torch_file(file)
    try:
        return torch.load(file, map_location="cpu", weights_only=True)
    except pickle.UnpicklingError:
        with file.open("rb") as content:
            if content.read(len(OLD_FORMAT_MAGIC)) != OLD_FORMAT_MAGIC:
                raise
    problem = f"{file} has the format of torch before 1.6, which torch {torch.__version__} cannot read without running its code"
    hint = "take its safetensors, or if you trust it, save it anew: torch.save(torch.load(FILE, weights_only=False), NEW_FILE)"
    raise CheckpointError(problem, hint=hint)
