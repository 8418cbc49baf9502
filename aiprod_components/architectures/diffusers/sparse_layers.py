"""Add the layers of sparse attention to diffusers' Wan transformer.

A checkpoint that was trained for sparse attention (VSA or SLA) has one extra linear layer in each block. Diffusers' class
lacks these layers, so they must be added before the checkpoint is loaded.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.sparsity import VSA, SparseConfig
from aiprod_components.errors import CheckpointError


class UnquantizedLinear(nn.Linear):
    """A linear layer that is exempt from FP8 quantization, which applies only to plain `nn.Linear`."""


@dataclass(frozen=True)
class SparseLayers:
    """Adds to a transformer the sparse-attention layers that its checkpoint has. `source` names the checkpoint in errors.

    A checkpoint without the layers is an error if `required` is True. If it is False, such a checkpoint uses dense attention.
    """

    sparse: SparseConfig
    source: str
    required: bool

    def add_to_outline(self, network: nn.Module, keys: Collection[str] | None) -> None:
        """Add the layers without their weights, for a network that is built on the meta device. Raises CheckpointError.

        `keys` are the checkpoint's tensor names, or None if they are unknown. Nothing is added if `keys` lack the layers.
        """
        if self.sparse.sparsity and (keys is None or self._has_layers(keys)):
            self._add_to(network)

    def add_for_loading[T: Tensor](self, network: nn.Module, stored: Mapping[str, T]) -> dict[str, T]:
        """Prepare the network for loading `stored`, the checkpoint's tensors, by adding the layers that the checkpoint has.

        Return the tensors to load, under the network's names. Raises CheckpointError.
        """
        tensors = self.sparse.tensors_to_load(stored)
        added = self._add_to(network) if self._has_layers(tensors) else {}
        for key, shape in added.items():
            # A GGUF tensor is packed, and has its real shape in `quant_shape`.
            if key not in tensors or tuple(getattr(tensors[key], "quant_shape", tensors[key].shape)) != tuple(shape):
                raise CheckpointError(
                    f"{self.source} has layers of {self.sparse.method.title}, but no {key} of {'x'.join(map(str, shape))}",
                    hint="name weights that have all these layers, or set sparsity: 0 to do without them",
                )
        return tensors

    def _has_layers(self, keys: Collection[str]) -> bool:
        """Return whether these tensor names include the layers. Raises CheckpointError if `required` layers are missing."""
        method = self.sparse.method
        found = any(map(method.is_added_tensor, keys))
        if self.required and not found:
            raise CheckpointError(
                f"sparsity {self.sparse.sparsity:g} needs weights that are trained for {method.title}, and {self.source} has no "
                f"{method.layer}; leave sparsity out"
            )
        return found

    def _add_to(self, network: Any) -> dict[str, torch.Size]:
        """Add the layers on the meta device, and return the shapes of their weights."""
        method = self.sparse.method
        shapes = dict[str, torch.Size]()
        for number, block in enumerate(network.blocks):
            attn = block.attn1
            # The authors of SLA do not quantize its small layer either.
            kind, width = (nn.Linear, attn.inner_dim) if method == VSA else (UnquantizedLinear, attn.inner_dim // attn.heads)
            layer = kind(width, width, device="meta", dtype=attn.norm_q.weight.dtype).eval().requires_grad_(False)
            attn.add_module(method.layer, layer)
            shapes |= {key: weight.shape for key, weight in layer.named_parameters(f"blocks.{number}.attn1.{method.layer}")}
        return shapes
