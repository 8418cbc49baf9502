"""The kinds of sparse attention that Wans are trained for, and the names of the layer that each adds to a self-attention."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeVar

T = TypeVar("T")


@dataclass(frozen=True)
class Method:
    """`layer` is the name of the added layer in `attn1`. `stored` matches its names in checkpoints, after that of the block."""

    title: str
    layer: str
    stored: str

    def is_own(self, key: str) -> bool:
        """Return whether a checkpoint's tensor belongs to an added layer."""
        return re.search(rf"blocks\.\d+\.{self.stored}\.", key) is not None


VSA = Method("VSA", "to_gate_compress", r"((attn1|self_attn)\.)?(to_)?gate_compress")
SLA = Method("SLA", "proj_l", r"(attn1|self_attn)\.(attn_op\.local_attn\.)?proj_l")


@dataclass(frozen=True)
class Sparse:
    """A method, and the share of the blocks of keys that it skips. With 0 attention is dense, and the added layers are not loaded."""

    method: Method
    sparsity: float

    def select(self, stored: Mapping[str, T]) -> dict[str, T]:
        """Return the entries of a checkpoint that are loaded, with the added layers under the network's names."""
        method = self.method
        if not self.sparsity:
            return {key: each for key, each in stored.items() if not method.is_own(key)}
        return {re.sub(rf"^(blocks\.\d+)\.{method.stored}\.", rf"\1.attn1.{method.layer}.", key): each for key, each in stored.items()}
