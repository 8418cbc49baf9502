"""Provide the base class of linear layers whose weight stays in its file's quantized format, such as INT8."""

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn


class QuantizedLinear(nn.Linear):
    """A linear layer whose weight is stored as quantized codes with one scale per row, and dequantized for each call."""

    scale: Tensor

    def __init__(self, layer: nn.Linear, *, codes: Tensor) -> None:
        """Take the sizes and the bias of `layer`. `codes` is an empty quantized weight on the meta device.

        The scales are created on the meta device too. Both get their values when the checkpoint is loaded.
        """
        nn.Module.__init__(self)
        self.in_features = layer.in_features
        self.out_features = layer.out_features
        self._dtype = layer.weight.dtype
        self.register_parameter("weight", nn.Parameter(codes, requires_grad=False))
        self.register_parameter("bias", layer.bias)
        self.register_buffer("scale", codes.new_empty(len(codes), 1, dtype=torch.float32))
        self.train(layer.training)

    def dequantize(self, dtype: torch.dtype) -> Float[Tensor, "M K"]:
        """Return the dequantized weight on the device of its codes. Scales may be elsewhere: offloading leaves buffers on the GPU."""
        raise NotImplementedError

    def forward(self, input: Tensor) -> Tensor:
        return F.linear(input, self.dequantize(self._dtype), self.bias)
