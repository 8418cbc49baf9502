"""Provide the base class of linear layers whose weight stays in its file's quantized format, such as INT8."""

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn


class QuantizedLinear(nn.Linear):
    """A linear layer that stores its weight quantized, and dequantizes the weight in each forward pass.

    `weight` holds the quantized values, called codes. `scale` holds one factor for each row of the weight.
    """

    scale: Tensor

    def __init__(self, layer: nn.Linear, *, codes: Tensor) -> None:
        """Create a replacement for `layer`, with the same sizes and the same bias.

        `codes` is a placeholder for the quantized weight, on the meta device. The scales are created on the
        meta device too. Both get their values when the checkpoint is loaded.
        """
        nn.Module.__init__(self)  # skips nn.Linear's constructor, which would allocate an unquantized weight
        self.in_features = layer.in_features
        self.out_features = layer.out_features
        self._dtype = layer.weight.dtype
        self.register_parameter("weight", nn.Parameter(codes, requires_grad=False))
        self.register_parameter("bias", layer.bias)
        self.register_buffer("scale", codes.new_empty(len(codes), 1, dtype=torch.float32))
        self.train(layer.training)

    def dequantize(self, dtype: torch.dtype) -> Float[Tensor, "M K"]:
        """Return the dequantized weight (`M` output by `K` input features), on the device of the codes.

        The scales may be on another device, because offloading moves parameters to RAM but leaves buffers on the GPU.
        """
        raise NotImplementedError

    def forward(self, input: Tensor) -> Tensor:
        return F.linear(input, self.dequantize(self._dtype), self.bias)
