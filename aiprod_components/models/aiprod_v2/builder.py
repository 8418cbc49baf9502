"""Build the network that a config describes: with trained weights, with random ones, or only its shapes."""

from pathlib import Path
from typing import Any

import torch
from torch import nn

from aiprod_components.lora.files import weight_shapes
from aiprod_components.models.aiprod_v2.audio_stream import SoundStream
from aiprod_components.models.aiprod_v2.audio_vae import AudioVAE
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.linear_code import LinearCode
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder
from aiprod_components.models.aiprod_v2.upsampler import LatentUpsampler
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.models.aiprod_v2.vocoder import Vocoder
from aiprod_components.models.checkpoint import SelectLayers, load_model
from aiprod_components.models.flow.raft import RAFT
from aiprod_components.models.preview import LatentPreview
from aiprod_components.models.reward import RewardHead

# The network classes, by the name in a config's `network`.
NETWORKS: dict[str, Any] = {
    network.__name__: network
    for network in (AudioVAE, HybridBackbone, LatentPreview, LatentUpsampler, RAFT, RewardHead, SoundStream, TextEncoder, VideoVAE, Vocoder)
}


def load_network(config_class: Any, path: Path, *, bfloat16_layers: SelectLayers | None = None) -> nn.Module:
    """Load a trained network for inference. `path` is the weights file without its suffix `.safetensors`.

    The layers that `bfloat16_layers` selects are BF16, and all others are FP32.

    Raises CheckpointError, which names the file and the fix.
    """
    return load_model(NETWORKS[config_class.network], config_class, path, bfloat16_layers=bfloat16_layers)


def random_network(config: Any) -> nn.Module:
    """Build a network whose weights are random, and the same every time."""
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(0)  # `torch.manual_seed` would also reseed the GPUs, permanently
        network = NETWORKS[config.network](config).eval().requires_grad_(False)
        # A video VAE may have a linear encoder and decoder (`LinearCode`), whose matrices are fitted to data.
        # With the matrices' initial values, every frame would be grey.
        for code in (module for module in network.modules() if isinstance(module, LinearCode)):
            for matrix in (code.basis, code.synthesis):
                matrix.normal_(std=len(matrix) ** -0.5)
        return network


def lora_target_shapes(config: Any) -> dict[str, tuple[int, ...]]:
    """Return the shapes of the weights that a LoRA can change, by module."""
    with torch.device("meta"):
        return weight_shapes(NETWORKS[config.network](config))
