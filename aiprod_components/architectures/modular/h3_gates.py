"""Add the gate layers that FastH3 needs to diffusers' MiniMax-H3 transformer, which has no such layers.

FastH3 is a distillation of MiniMax-H3 that uses Video Sparse Attention. In each block, a gate layer weights the
coarse part of that attention (see `hf/tiled_attention.py`).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from torch import Tensor, nn

from aiprod_components.architectures.modular.distillation import GATE_LAYER
from aiprod_components.errors import CheckpointError


@dataclass(frozen=True)
class Gates:
    """Adds the gate layers to a transformer that runs with sparse attention (`is_sparse`).

    Dense attention has no use for a checkpoint's gate weights. They are dropped only with `may_drop`, which means that the
    user has asked for dense attention explicitly (`sparsity: 0`). `source` names the checkpoint in errors.
    """

    source: str
    is_sparse: bool
    may_drop: bool

    def add_to(self, network: Any) -> dict[str, tuple[int, ...]]:
        """Add the gates on the meta device, and return the shapes of their weights."""
        shapes: dict[str, tuple[int, ...]] = {}
        for number, block in enumerate(network.transformer_blocks if self.is_sparse else ()):
            query_layer = block.attn.to_q
            gate = nn.Linear(query_layer.in_features, query_layer.out_features, bias=False, device="meta", dtype=query_layer.weight.dtype)
            block.attn.add_module(GATE_LAYER, gate.eval().requires_grad_(False))
            shapes[f"transformer_blocks.{number}.attn.{GATE_LAYER}.weight"] = tuple(gate.weight.shape)
        return shapes

    def add_for_loading[T: Tensor](self, network: nn.Module, stored: Mapping[str, T]) -> dict[str, T]:
        """Make the network and its checkpoint match: add the gates, and return those of the `stored` tensors that are to be loaded.

        Raises CheckpointError if the checkpoint lacks a needed gate, or if it has unneeded gates and `may_drop` is false.
        """
        if not self.is_sparse and not self.may_drop and any(GATE_LAYER in key for key in stored):
            raise CheckpointError(f"{self.source} is trained for sparse attention; set its published sparsity, such as 0.9, or 0 for dense")
        added = self.add_to(network)
        for key, shape in added.items():
            if key not in stored or tuple(stored[key].shape) != shape:
                raise CheckpointError(
                    f"sparse attention needs {key} of {shape[0]}x{shape[1]}, which {self.source} lacks; "
                    "name the weights of a FastH3, or set sparsity: 0"
                )
        return {key: tensor for key, tensor in stored.items() if key in added or GATE_LAYER not in key}
