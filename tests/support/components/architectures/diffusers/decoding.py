"""Decode random latents."""

from dataclasses import dataclass
from typing import Any

import torch

from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.calls import DecodeVideo
from aiprod_components.errors import CancelledError
from aiprod_components.local import NoProgress
from aiprod_components.tensors import TensorTree
from aiprod_components.values import VideoShape

# A model for each VAE: latent frames (None: a picture), and a height and width in latents that take several tiles of unequal sizes.
LATENTS = {
    "wan-2.1": (2, 25, 33),
    "wan-2.2-5b": (2, 1, 18),
    "qwen-image": (1, 1, 33),
    "flux-dev": (None, 6, 10),
    "flux-2-klein": (None, 2, 130),
    "hunyuan-video-1.5": (1, 1, 17),
    "kandinsky-5": (6, 1, 33),
    "ltx-video-0.9.1": (1, 2, 18),
    "cogvideox": (5, 1, 46),
    "mochi": (2, 1, 33),
}


@dataclass
class Cancelling:
    at: int

    def advance(self, done: int, total: int) -> None:
        if done == self.at:
            raise CancelledError(f"cancelled after {done} of {total}")


def call_for(family: Any, name: str) -> DecodeVideo:
    frames, *sides = LATENTS[name]
    config = load_part(family, "vae").config
    channels = config.get("z_dim") or config["latent_channels"]
    z = torch.randn(1, channels, *([] if frames is None else [frames]), *sides, generator=torch.Generator().manual_seed(0))
    args = (z, torch.tensor([0.05])) if name.startswith("ltx") else (z,)
    latents = TensorTree.of(([each.to(family.dtype_of("vae")) for each in args], {"return_dict": False}))
    return DecodeVideo((latents,), VideoShape(num_frames=1000, height=64, width=64, frame_rate=24.0))


@torch.inference_mode()
def frames_of(decoder: Any, call: DecodeVideo) -> torch.Tensor:
    return torch.cat([*decoder.frames(call, NoProgress())], dim=1)
