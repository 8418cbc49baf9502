"""Describe the sparse attention methods for which some Wan models are trained.

The methods are Video Sparse Attention (VSA) and Sparse-Linear Attention (SLA). Each adds a layer to the network.
Checkpoints store that layer under various names, which this module maps to one name.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass


@dataclass(frozen=True)
class SparseMethod:
    """A sparse attention method, which adds one layer to each self-attention."""

    title: str  # the method's name in messages
    layer: str  # our name for the added layer, inside diffusers' self-attention module `attn1`
    checkpoint_names: tuple[str, ...]  # the added layer's names in checkpoints, relative to the transformer block

    @property
    def pattern(self) -> str:
        """A regex that matches any of the `checkpoint_names`."""
        alternatives = "|".join(map(re.escape, self.checkpoint_names))
        return f"(?:{alternatives})"

    def is_added_tensor(self, key: str) -> bool:
        """Return whether a checkpoint's tensor belongs to an added layer."""
        return re.search(rf"blocks\.\d+\.{self.pattern}\.", key) is not None

    def aliases(self, layers: Iterable[str]) -> dict[str, str]:
        """Map each name that a checkpoint may use for an added layer to its name among the network's `layers`."""
        suffix = f"attn1.{self.layer}"
        added_layers = [layer for layer in layers if layer.endswith(suffix)]
        return {layer.removesuffix(suffix) + name: layer for layer in added_layers for name in self.checkpoint_names}


SELF_ATTENTION = ("attn1.", "self_attn.")  # the self-attention module's name in diffusers, and in the original Wan
# Every combination of a prefix and a spelling under which checkpoints store the added layer, such as
# `self_attn.to_gate_compress`.
_VSA_NAMES = tuple(prefix + name for prefix in ("", *SELF_ATTENTION) for name in ("gate_compress", "to_gate_compress"))
_SLA_NAMES = tuple(prefix + name for prefix in SELF_ATTENTION for name in ("proj_l", "attn_op.local_attn.proj_l"))
VSA = SparseMethod("VSA", "to_gate_compress", _VSA_NAMES)
SLA = SparseMethod("SLA", "proj_l", _SLA_NAMES)


@dataclass(frozen=True)
class SparseConfig:
    """A method, and the fraction of key blocks that it skips. At 0, attention is dense and the added layers are not loaded."""

    method: SparseMethod
    sparsity: float

    def tensors_to_load[T](self, stored: Mapping[str, T]) -> dict[str, T]:
        """Return the checkpoint's tensors to load, with the added layers renamed to the network's names."""
        method = self.method
        if not self.sparsity:
            return {key: each for key, each in stored.items() if not method.is_added_tensor(key)}
        return {re.sub(rf"^(blocks\.\d+)\.{method.pattern}\.", rf"\1.attn1.{method.layer}.", key): each for key, each in stored.items()}
