"""Read and write LoRAs, and fuse them into a network's weights: W' = W + scale * up @ down (Hu et al. 2021).

`lora_headers` knows the formats of files.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from safetensors.torch import save
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError
from aiprod_components.models.lora_headers import factor_keys, misfit, open_lora, read_alphas


@dataclass(frozen=True)
class LowRank:
    """The two factors of one weight's change. For a convolution, `down` has the kernel's shape and `up` is 1x1x1."""

    down: Float[Tensor, "r *rest"]
    up: Float[Tensor, "o r *ones"]
    strength: float  # alpha / rank

    @property
    def shape(self) -> tuple[int, ...]:
        """Shape of the weight that the factors change."""
        return (len(self.up), *self.down.shape[1:])

    def to(self, device: torch.device, dtype: torch.dtype) -> "LowRank":
        return LowRank(self.down.to(device, dtype), self.up.to(device, dtype), self.strength)

    def delta(self) -> Float[Tensor, "o *rest"]:
        up, down = self.up.float().flatten(start_dim=1), self.down.float()
        return ((self.strength * up) @ down.flatten(start_dim=1)).unflatten(1, down.shape[1:])

    def apply(self, layer: nn.Module, x: Tensor, scale: Tensor | float = 1.0) -> Tensor:
        """Return what the factors add to the result of their layer, without reading its weight."""
        up, scale = self.up.flatten(start_dim=1), torch.as_tensor(self.strength * scale).to(x.dtype)
        if isinstance(layer, nn.Conv3d):
            narrow = F.conv3d(x, self.down, None, layer.stride, layer.padding, layer.dilation)
            return F.conv3d(scale * narrow, rearrange(up, "o r -> o r 1 1 1"))
        return F.linear(scale * F.linear(x, self.down), up)


@dataclass(frozen=True)
class Lora:
    """Low-rank factors by the name of the module they change."""

    name: str
    factors: Mapping[str, LowRank]


def read_lora(path: Path) -> Lora:
    """Read a LoRA. Raises CheckpointError naming the file and the fault when it is not in PEFT's or diffusers' format."""
    with open_lora(path, framework="pt") as file:
        alphas = read_alphas(file, path)
        factors: dict[str, LowRank] = {}
        for module, keys in factor_keys(file, path).items():
            down, up = (_widened(file.get_tensor(keys[kind])) for kind in ("down", "up"))
            check_finite({keys["down"]: down, keys["up"]: up}, path)
            factors[module] = LowRank(down, up, alphas.strength(module, rank=len(down)))
    return Lora(path.stem, factors)


def check_finite(factors: Mapping[str, Tensor], path: Path) -> None:
    """Raise CheckpointError when a factor of this file holds NaN or infinity."""
    for key, factor in factors.items():
        if not _widened(factor).isfinite().all():
            raise CheckpointError(f"{path} has infinite or undefined numbers in {key}; train it again")


def _widened(factor: Tensor) -> Tensor:
    """Return a factor in float8 as bfloat16, which holds the same numbers and can be computed with."""
    return factor.bfloat16() if factor.is_floating_point() and factor.itemsize == 1 else factor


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
    """Return all modules whose weight a LoRA may change."""
    return {name: module for name, module in model.named_modules() if isinstance(module, nn.Linear | nn.Conv3d)}


def weight_shapes(model: nn.Module) -> dict[str, tuple[int, ...]]:
    """Return the weight shapes of all modules that a LoRA may change."""
    return {name: tuple(module.weight.shape) for name, module in lora_targets(model).items()}


class LoraFuser:
    """Adds LoRAs to a network's weights, and restores the original weights exactly.

    It keeps a copy of every weight that it changes; subtracting a LoRA again would accumulate rounding errors.
    """

    def __init__(self, model: nn.Module) -> None:
        self._modules = lora_targets(model)
        self._shapes = weight_shapes(model)
        self._originals: dict[str, Tensor] = {}
        self._fused: tuple[tuple[str, float], ...] | None = ()
        self._placed: dict[str, dict[str, LowRank]] = {}  # factors on the weights' device, of the LoRAs that were last beside them

    @torch.no_grad()
    def fuse(self, loras: Sequence[tuple[Lora, float]]) -> None:
        """Set the network to its original weights plus these LoRAs, each with its scale, whatever was fused before.

        Raises CheckpointError when a LoRA does not fit the network.
        """
        chosen = tuple((lora.name, scale) for lora, scale in loras)
        if chosen == self._fused:
            return
        for lora, _ in loras:
            self._check(lora)
        self._fused = None  # until all weights are written: after an error, the next call starts from the original ones
        for name, original in self._originals.items():
            self._modules[name].weight.copy_(original)
        for lora, scale in loras:
            for name, pair in lora.factors.items():
                weight = self._modules[name].weight
                if name not in self._originals:
                    self._originals[name] = weight.clone()
                weight.add_(pair.to(weight.device, torch.float32).delta(), alpha=scale)
        self._fused = chosen

    @contextmanager
    def beside(self, loras: Sequence[tuple[Lora, Sequence[float]]]) -> Iterator[None]:
        """Apply more LoRAs without changing the weights, each with a scale for every row of the batch. Rows with 0 do not compute it.

        Raises CheckpointError when a LoRA does not fit the network.
        """
        self._placed = {lora.name: self._placed.get(lora.name) or self._place(lora) for lora, _ in loras}
        device = next(iter(self._modules.values())).weight.device
        with ExitStack() as hooks:
            for lora, scales in loras:
                if not any(scales):
                    continue
                rows = torch.tensor([row for row, scale in enumerate(scales) if scale], device=device)
                used = torch.tensor([scale for scale in scales if scale], device=device)
                for name, pair in self._placed[lora.name].items():
                    hooks.enter_context(self._modules[name].register_forward_hook(partial(_add_to_rows, pair, rows, used)))
            yield

    def _place(self, lora: Lora) -> dict[str, LowRank]:
        self._check(lora)
        weights = {name: self._modules[name].weight for name in lora.factors}
        return {name: lora.factors[name].to(weight.device, weight.dtype) for name, weight in weights.items()}

    def _check(self, lora: Lora) -> None:
        if fault := misfit({name: pair.shape for name, pair in lora.factors.items()}, self._shapes):
            raise CheckpointError(f"lora {lora.name} does not fit this network: {fault}")


def _add_to_rows(pair: LowRank, rows: Tensor, scales: Tensor, layer: nn.Module, given: tuple[Tensor, ...], made: Tensor) -> Tensor:
    """Add what the factors change to these rows of a layer's result."""
    return made.index_add_(0, rows, pair.apply(layer, given[0][rows], scales.reshape(-1, *[1] * (made.ndim - 1))))
