"""Optimize weight matrices and convolution kernels with Muon, and all other parameters with AdamW."""

from collections.abc import Mapping
from typing import Any

import torch
from einops import rearrange
from torch import Tensor, nn

from aiprod.training.engine.optimizer import Muon

MAX_SIDE_FOR_ADAMW = 8  # matrices with a side of at most this length go to AdamW: they are not worth orthogonalizing


class MatrixOptimizer(torch.optim.Optimizer):
    """Applies Muon to matrices and convolution kernels, and AdamW to the rest, with one learning rate.

    Muon orthogonalizes each update, and computes that in `dtype`. With CPU offloading, `masters` maps a parameter to its
    master copy in RAM, and the copy is optimized instead.
    """

    def __init__(
        self, model: nn.Module, *, weight_decay: float, dtype: torch.dtype = torch.bfloat16, masters: Mapping[Any, Any] | None = None
    ) -> None:
        masters = masters or {}
        trained = [masters.get(p, p) for p in model.parameters() if p.requires_grad]
        super().__init__(trained, {"lr": 1e-4})  # a placeholder: the training loop sets the learning rate
        # Embedding tables are 2-D too, but they go to AdamW.
        embeddings = {id(masters.get(m.weight, m.weight)) for m in model.modules() if isinstance(m, nn.Embedding)}
        # Muon needs 2-D parameters. These 2-D views share storage with the real parameters, so Muon updates the model in place.
        self._views = {p: nn.Parameter(_as_matrix(p.data)) for p in trained if id(p) not in embeddings and _is_matrix(p)}
        self._optimizers: dict[str, torch.optim.Optimizer] = {}
        if self._views:  # a LoRA of very low rank has no matrix that is large enough
            self._optimizers["muon"] = Muon(self._views.values(), weight_decay=weight_decay, dtype=dtype)
        if non_matrices := [p for p in trained if p not in self._views]:  # empty for a usual LoRA, whose matrices all go to Muon
            self._optimizers["adamw"] = torch.optim.AdamW(non_matrices, betas=(0.9, 0.98), weight_decay=weight_decay, fused=True)

    def step(self, closure: None = None) -> None:  # pyright: ignore[reportIncompatibleMethodOverride]
        for parameter, view in self._views.items():
            view.grad = None if parameter.grad is None else _as_matrix(parameter.grad)
        for optimizer in self._optimizers.values():
            optimizer.param_groups[0]["lr"] = self.param_groups[0]["lr"]
            optimizer.step()
            optimizer.zero_grad()

    def state_dict(self) -> dict[str, Any]:
        return {name: optimizer.state_dict() for name, optimizer in self._optimizers.items()}

    def load_state_dict(self, state_dict: dict[str, Any]) -> None:
        for name, optimizer in self._optimizers.items():
            optimizer.load_state_dict(state_dict[name])


def _is_matrix(parameter: Tensor) -> bool:
    return parameter.ndim >= 2 and min(parameter.shape[0], parameter[0].numel()) > MAX_SIDE_FOR_ADAMW


def _as_matrix(tensor: Tensor) -> Tensor:
    """View a weight as outputs x everything else. The order of columns does not matter to Muon, so any memory format will do."""
    if tensor.ndim == 2:
        return tensor
    if tensor.ndim == 5 and tensor.is_contiguous(memory_format=torch.channels_last_3d):
        return rearrange(tensor, "o i t h w -> o t h w i").view(tensor.shape[0], -1)
    return tensor.contiguous().view(tensor.shape[0], -1)
