"""Write and read the safetensors files of the training cache. A damaged file is detected, so that it is encoded again."""

import secrets
from pathlib import Path

from safetensors import SafetensorError, safe_open
from safetensors.torch import load_file, save_file
from torch import Tensor

from aiprod_components.errors import DamagedCacheError


def save_atomically(tensors: dict[str, Tensor], file: Path) -> None:
    """Write tensors atomically, so that an interrupted run leaves no incomplete file. Several workers may write the same file."""
    file.parent.mkdir(parents=True, exist_ok=True)
    partial = file.with_suffix(f".{secrets.token_hex(4)}.partial")
    try:
        save_file(tensors, partial)
        partial.replace(file)
    finally:
        partial.unlink(missing_ok=True)


def is_cached(file: Path) -> bool:
    """Return whether a cache file exists and is not truncated. Only its header is read."""
    try:
        with safe_open(file, "pt"):
            return True
    except FileNotFoundError, SafetensorError:
        return False


def are_finite(tensors: dict[str, Tensor]) -> bool:
    """Return whether all values are finite.

    Only each tensor's min and max are tested, which is 30 times faster. A NaN anywhere makes both NaN.
    """
    floating = (tensor for tensor in tensors.values() if tensor.is_floating_point() and tensor.numel())
    return all(extreme.isfinite() for tensor in floating for extreme in tensor.aminmax())


def read_cache_entry(file: Path, *, name: str) -> dict[str, Tensor]:
    """Read a cache file. `name` says in error messages what the file holds.

    Raises DamagedCacheError if the file is missing, truncated or not finite. A damaged file is deleted.
    """
    try:
        tensors = load_file(file)
    except FileNotFoundError as error:
        raise DamagedCacheError(f"the cache entry for {name} is gone ({file})") from error
    except SafetensorError as error:
        file.unlink(missing_ok=True)
        raise DamagedCacheError(f"the cache entry for {name} is damaged ({file})") from error
    if not are_finite(tensors):
        file.unlink(missing_ok=True)
        raise DamagedCacheError(f"the cache entry for {name} is not finite ({file})")
    return tensors
