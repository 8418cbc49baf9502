"""Read and write LoRA files.

A loaded LoRA is a list of changes to a network's weights. `headers.py` parses the file formats, `weight_changes.py`
defines the kinds of `Change`, and `fuser.py` applies the changes to a network.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import torch
from safetensors.torch import save
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError
from aiprod_components.lora.headers import Alphas, Layout, Rows, layout_of, read_alphas
from aiprod_components.lora.layers import LayerNames
from aiprod_components.lora.weight_changes import Bias, Change, Decomposed, Difference, Kronecker, KroneckerRows, LowRank
from aiprod_components.models.tensor_file import TensorFile

# Each tensor in a file has a role, such as the "up" factor (see `headers.ROLES`). Tensors with these roles have one row
# for each output of their layer.
ROLES_WITH_OUTPUT_ROWS = ("up", "diff", "bias", "magnitude")


@dataclass(frozen=True, eq=False)
class Lora:
    """Holds a loaded LoRA.

    `factors` maps a module's name to its plain pair of low-rank factors. `others` lists all other changes as
    (module's name, change): LoKr, DoRA, and full differences that are added to a weight or a bias.
    """

    name: str
    factors: Mapping[str, LowRank]
    others: tuple[tuple[str, Change], ...] = ()

    @property
    def changes(self) -> list[tuple[str, Change]]:
        return [*self.factors.items(), *self.others]

    @cached_property
    def nbytes(self) -> int:
        return sum(count_bytes(change) for _, change in self.changes)


def count_bytes(change: Change) -> int:
    """Return the total bytes of a change's tensors. A change can contain another change, whose tensors count too."""
    parts = [part for part in vars(change).values() if isinstance(part, Tensor | Change)]
    return sum(part.nbytes if isinstance(part, Tensor) else count_bytes(part) for part in parts)


def read_lora(path: Path, naming: LayerNames | None = None) -> Lora:
    """Read a LoRA. Raises CheckpointError naming the file and the problem.

    `naming` maps the file's layer names to the network's names. Without `naming`, the file's names are kept.
    """
    file = TensorFile(path)
    return build_lora(layout_of(file.shapes, path, naming), file.read, read_alphas(file), path)


def build_lora(layout: Layout, tensor: Callable[[str], Tensor], alphas: Alphas, path: Path) -> Lora:
    """Build the LoRA of the file at `path`. Raises CheckpointError if a value is not finite.

    `layout` has the keys of each layer's tensors, and the function `tensor` reads a tensor by its key.
    `alphas` has the file's alpha values, which scale the factors.
    """
    return _assemble(layout, lambda key: _check_finite(tensor(key), key, path), alphas, path)


def placeholder_tensors(path: Path) -> dict[str, Tensor]:
    """Return placeholder tensors with the shapes in a file's header. They take no memory."""
    return {key: torch.ones((), dtype=torch.bfloat16).expand(shape) for key, shape in TensorFile(path).shapes.items()}


def placeholder_lora(layout: Layout, tensors: Mapping[str, Tensor], path: Path) -> Lora:
    """Build a placeholder LoRA from `placeholder_tensors`. Applying it takes as much computation as applying the real one."""
    return _assemble(layout, tensors.__getitem__, Alphas({}, {}, None, rank_stabilized=False), path)


def _assemble(layout: Layout, tensor: Callable[[str], Tensor], alphas: Alphas, path: Path) -> Lora:
    changes: list[tuple[str, Change]] = []
    for name, layer in layout.layers.items():
        parts = {role: tensor(key) for role, key in layer.keys.items()}
        changes += [(name, change) for change in _changes(parts, partial(alphas.strength, layer.name, name), layer.rows)]
    factors = {name: change for name, change in changes if isinstance(change, LowRank)}
    return Lora(path.stem, factors, tuple((name, change) for name, change in changes if not isinstance(change, LowRank)))


def _check_finite(tensor: Tensor, key: str, path: Path) -> Tensor:
    """Return a tensor whose numbers are finite; float8 as bfloat16, which holds the same numbers."""
    own = tensor.bfloat16() if tensor.is_floating_point() and tensor.itemsize == 1 else tensor
    if not own.isfinite().all():
        raise CheckpointError(f"{path} has infinite or undefined numbers in {key}; train it again")
    return own


def _changes(parts: Mapping[str, Tensor], strength: Callable[..., float], rows: Rows | None) -> Iterator[Change]:
    if rows is not None:
        parts = {role: tensor[rows] if role in ROLES_WITH_OUTPUT_ROWS else tensor for role, tensor in parts.items()}
    if set(parts) != {"bias"}:
        change = _weight_change(parts, strength)
        lengths = parts.get("magnitude")
        if rows is not None and isinstance(change, Kronecker):
            change = KroneckerRows(change, rows)
        yield change if lengths is None else Decomposed(change, lengths.float().reshape(len(lengths), -1))
    if "bias" in parts:
        yield Bias(parts["bias"])


def _weight_change(parts: Mapping[str, Tensor], strength: Callable[..., float]) -> LowRank | Kronecker | Difference:
    if "down" in parts:
        return LowRank(parts["down"], parts["up"], strength(rank=len(parts["down"])))
    if "diff" in parts:
        return Difference(parts["diff"])
    first, second = (parts[name] if name in parts else parts[f"{name}_a"].float() @ parts[f"{name}_b"].float() for name in ("w1", "w2"))
    # LoKr's alpha counts only where one of its matrices is itself of low rank.
    narrow = parts.get("w2_b", parts.get("w1_b"))
    return Kronecker(first if narrow is None else first.float() * strength(rank=len(narrow)), second)


def save_lora(lora: Lora, path: Path, *, metadata: Mapping[str, str], prefix: str = "") -> None:
    """Write a LoRA in PEFT's format and float16, with `alpha / rank` folded into `up`. `prefix` stands before the names of modules."""
    tensors: dict[str, Tensor] = {}
    for module, pair in lora.factors.items():
        tensors[f"{prefix}{module}.lora_A.weight"] = pair.down.detach().cpu().half().contiguous()
        tensors[f"{prefix}{module}.lora_B.weight"] = (pair.up.detach().cpu() * pair.strength).half().contiguous()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(_sort_metadata(save(tensors, dict(metadata))))


def _sort_metadata(data: bytes) -> bytes:
    """Sort the metadata in a file's header, which safetensors writes in a random order, so that equal LoRAs are equal files."""
    size = int.from_bytes(data[:8], "little")
    header = json.loads(data[8 : 8 + size])
    header["__metadata__"] = dict(sorted(header["__metadata__"].items()))
    return data[:8] + json.dumps(header, separators=(",", ":"), ensure_ascii=False).encode().ljust(size) + data[8 + size :]


def lora_targets(model: nn.Module) -> dict[str, nn.Linear | nn.Conv3d]:
    """Return all modules for which a LoRA can be trained."""
    return {name: module for name, module in model.named_modules() if isinstance(module, nn.Linear | nn.Conv3d)}


def weight_shapes(model: nn.Module) -> dict[str, tuple[int, ...]]:
    """Return the weight shapes of these modules."""
    return {name: tuple(module.weight.shape) for name, module in lora_targets(model).items()}
