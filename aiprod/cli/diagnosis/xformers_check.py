"""Check whether the installed xFormers works with the installed torch. This needs no GPU."""

import json
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import torch

from aiprod_components.extras import install_command


def describe_mismatch() -> str | None:
    """Say why xFormers cannot be used, and how to fix that. Return None if it works, or is not installed."""
    spec = find_spec("xformers")
    if spec is None or spec.origin is None:
        return None
    error = _check_extension(Path(spec.origin).parent) or _check_attention()
    if error is None:
        return None
    if torch.version.cuda is None:
        way_out = "uninstall xformers, or install a torch with CUDA"
    else:
        way_out = f"install a matching build with: {install_command('gpu')}"
    return f"does not work with torch {torch.__version__}: {error}; {way_out}"


def _check_extension(package: Path) -> str | None:
    """Load xFormers' compiled extension, and return why that fails, or None. Importing xFormers would hide the loader's error."""
    extension = next(package.glob("_C*.so"), None)
    if extension is None:
        return None
    try:
        torch.ops.load_library(str(extension))
    except OSError as error:
        build = json.loads((package / "cpp_lib.json").read_text(encoding="utf-8"))["version"]
        cause = error.__cause__ or error
        return f"its extension, built for torch {build['torch']}, does not load ({cause})"
    return None


def _check_attention() -> str | None:
    """Return why xFormers' attention kernels are unavailable, or None."""
    try:
        operators = import_module("xformers.ops")
    except (ImportError, OSError, RuntimeError) as error:
        return f"it cannot be imported ({error})"
    if not hasattr(operators, "memory_efficient_attention"):
        return "it has no attention kernels"
    return None
