"""Load a `transformers` model, and what prepares its input, from a local folder, whose own code is never run."""

from collections.abc import Callable
from pathlib import Path
from pickle import UnpicklingError
from typing import Any

from safetensors import SafetensorError

from aiprod_components.errors import CheckpointError

Load = Callable[..., Any]  # a class's `from_pretrained`
# What `transformers` raises for a damaged folder. Pickles are read for their tensors alone; one with more is refused.
FAULTS = (OSError, ValueError, TypeError, KeyError, AttributeError, ImportError, RuntimeError, SafetensorError, UnpicklingError, EOFError)


def load_pretrained(folder: Path, *, reader: Load, network: Load, what: str, option: str, unused: str = "") -> tuple[Any, Any]:
    """Return the reader and the network, for inference. Weights whose names contain `unused` may be missing.

    Raises CheckpointError: the family's `option` must name a folder of `what`.
    """

    def refuse(why: str) -> CheckpointError:
        way_out = f"name a folder that `hf download` fetched, or leave {option} out"
        return CheckpointError(f"{option} {folder} is not {what} ({why}); {way_out}")

    if not folder.is_dir():
        raise refuse("there is no such folder")
    local: dict[str, Any] = {"local_files_only": True, "trust_remote_code": False}
    try:
        read = reader(folder, **local)
        loaded, report = network(folder, **local, output_loading_info=True)
    except FAULTS as error:
        raise refuse(first_sentence(error)) from error
    # `transformers` fills these with random numbers.
    if missing := sorted(name for name in report["missing_keys"] if not unused or unused not in name):
        raise refuse(f"its weights lack {', '.join(missing[:3])}")
    return read, loaded.eval().requires_grad_(False)


def first_sentence(error: Exception) -> str:
    """Return what is wrong, without the advice for programmers that `transformers` and torch add."""
    return " ".join(str(error).split()).partition(". ")[0][:200]
