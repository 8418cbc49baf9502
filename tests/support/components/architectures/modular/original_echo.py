"""Run diffusers' own pipeline of JoyAI-Echo, whole, as its manual does."""

import torch
from diffusers import ModularPipeline

from aiprod_components.architectures.modular.kinds import ECHO
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED

BODY = {"prompt": PROMPT, "seed": SEED, "size": "96x64", "num_frames": 17}


def load_original(folder, dtype=torch.float32):
    pipeline = ModularPipeline.from_pretrained(str(folder))
    dtypes = {"default": dtype, "audio_vae": torch.float32, "vocoder": torch.float32}
    pipeline.load_components(pretrained_model_name_or_path=str(folder), dtype=dtypes)
    pipeline.vae.enable_tiling()
    pipeline.set_progress_bar_config(disable=True)
    for name in ECHO.networks:
        for weight in getattr(pipeline, name).requires_grad_(False).parameters():
            weight.data = weight.data.clone()  # some CPUs round products by where a file lies in memory
    return pipeline


def run_original(pipeline, **inputs):
    """Return the values that it makes for `BODY`."""
    usual = {"prompt": PROMPT, "width": 96, "height": 64, "num_frames": 17}
    return pipeline(**usual | inputs, generator=torch.Generator().manual_seed(SEED), output_type="np").values
