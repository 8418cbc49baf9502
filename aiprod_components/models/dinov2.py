"""Compute DINOv2 image features of video frames. `aiprod evaluate` compares two sets of videos by these features."""

from pathlib import Path

import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.errors import CheckpointError
from aiprod_components.models.pretrained import load_pretrained

MODEL_TYPES = ("dinov2", "dinov2_with_registers")  # the accepted values of `model_type` in the model's config
# ImageNet's normalization, with which DINOv2 was trained.
MEAN = (0.485, 0.456, 0.406)
DEVIATION = (0.229, 0.224, 0.225)


class DINOv2:
    """A DINOv2 model, loaded from a `transformers` folder. Raises CheckpointError if the folder holds another model."""

    def __init__(self, folder: Path, *, device: torch.device) -> None:
        from transformers import AutoConfig, AutoModel

        # `what` and `option` are only used in error messages.
        config, network = load_pretrained(folder, reader=AutoConfig.from_pretrained, network=AutoModel, what="a DINOv2", option="--dinov2")
        if config.model_type not in MODEL_TYPES:
            raise CheckpointError(f"--dinov2 {folder} is a {config.model_type}; name a DINOv2, such as facebook/dinov2-small")
        self._network = network.to(device, torch.float32)
        self._device = device

    @torch.inference_mode()
    def features(self, frames: UInt8[Tensor, "T H W 3"]) -> Float[Tensor, "T D"]:
        """Return one feature vector for each frame: the network's output for its class (CLS) token."""
        pixels = (frames / 255 - torch.tensor(MEAN)) / torch.tensor(DEVIATION)
        return self._network(rearrange(pixels, "t h w c -> t c h w").to(self._device)).pooler_output.cpu()
