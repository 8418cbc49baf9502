"""Write what torchvision's RAFT computes with weights that follow from a formula: torchvision_raft.safetensors, for test_raft.py.

pip install --no-deps --target FOLDER "torchvision==0.29.*"
PYTHONPATH=.:FOLDER python -m tests.support.components.models.torchvision_raft

In a folder of its own: beside a torch for CPUs torchvision cannot be imported, and transformers tries to where it is installed.
"""

from pathlib import Path

import torch
from safetensors.torch import save_file
from torch import Tensor, nn

FILE = Path(__file__).with_suffix(".safetensors")
SIZES = ("large", "small")
UPDATES = 3
EVERY = 5  # one pixel of so many in both directions is kept


def fill(network: nn.Module) -> nn.Module:
    """Give every tensor of a network values that depend on its place and size alone."""
    for number, tensor in enumerate(network.state_dict().values()):
        if tensor.is_floating_point():
            wave = torch.sin(torch.arange(tensor.numel(), dtype=torch.float64) * 1.7 + number)
            spread = (3 / tensor[0].numel()) ** 0.5 if tensor.ndim == 4 else 0.1
            # Variances and scales of norms must be positive; biases may be.
            tensor.copy_((spread * wave + (0 if tensor.ndim == 4 else 0.5)).reshape(tensor.shape))
    return network.eval()


def pictures() -> Tensor:
    """Return two frames in [0, 1], the second shifted against the first."""
    x, y = torch.meshgrid(torch.arange(136.0), torch.arange(128.0), indexing="xy")
    waves = [torch.sin((x + shift) / 7 + colour) * torch.cos((y - shift) / 5) for shift in (0, 3) for colour in range(3)]
    return 0.5 + 0.5 * torch.stack(waves).reshape(2, 3, 128, 136)


def main() -> None:
    operators = torch.library.Library("torchvision", "DEF")  # that its import needs, and its build for GPUs cannot define here
    operators.define("nms(Tensor x) -> Tensor")
    operators.define("qnms(Tensor x) -> Tensor")
    from torchvision.models import optical_flow

    first, second = (2 * image[None] - 1 for image in pictures())
    with torch.inference_mode():
        networks = {size: fill(getattr(optical_flow, f"raft_{size}")()) for size in SIZES}
        flows = {size: network(first, second, num_flow_updates=UPDATES)[-1] for size, network in networks.items()}
    save_file({size: flow[0, :, ::EVERY, ::EVERY].contiguous() for size, flow in flows.items()}, FILE)


if __name__ == "__main__":
    main()
