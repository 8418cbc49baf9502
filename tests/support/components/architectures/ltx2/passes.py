"""Make single passes of a transformer."""

from typing import Any

import torch
from torch import Tensor

from testbed.models.tiny_ltx2 import AUDIO_WIDTH, TEXT_WIDTH, WIDTH


def asked(network: Any, *, dtype: torch.dtype = torch.bfloat16, perturbed: bool = False) -> dict[str, Any]:
    """Twelve tokens of pictures, nine of sound, and a prompt."""
    generator = torch.Generator().manual_seed(0)
    widths = (TEXT_WIDTH, TEXT_WIDTH) if network.config.use_prompt_embeddings else (WIDTH, AUDIO_WIDTH)
    shapes = ((12, 128), (9, 128), *((1024, width) for width in widths))
    noise = [torch.randn(1, *shape, generator=generator).to(dtype) for shape in shapes]
    names = ("hidden_states", "audio_hidden_states", "encoder_hidden_states", "audio_encoder_hidden_states")
    timestep, mask = torch.tensor([500.0]), torch.ones(1, 1024, dtype=torch.bool)
    return {
        **dict(zip(names, noise, strict=True)),
        **dict.fromkeys(("timestep", "audio_timestep", "sigma"), timestep),
        **dict.fromkeys(("encoder_attention_mask", "audio_encoder_attention_mask"), mask),
        "num_frames": 3,
        "height": 2,
        "width": 2,
        "fps": 24.0,
        "audio_num_frames": 9,
        "return_dict": False,
        "spatio_temporal_guidance_blocks": [1] if perturbed else None,
    }


@torch.inference_mode()
def answers(network: Any, **question: Any) -> list[Tensor]:
    return [part.float() for part in network(**asked(network, **question))]
