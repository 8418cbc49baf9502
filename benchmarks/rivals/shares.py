"""Count the FLOPs that each part of a model spends on a video, on diffusers' networks without weights."""

from collections.abc import Callable
from dataclasses import asdict
from typing import Any

import torch
from torch.utils.flop_counter import FlopCounterMode

from testbed.models.wide_wans import PASSES, Model

TEXT_TOKENS = 512


@torch.no_grad()
def count_work(model: Model) -> dict[str, Any]:
    """Return the video's sizes and each part's FLOPs. The keys and values of a prompt count once, not in each pass."""
    with torch.device("meta"):
        networks = model.build_networks()
        transformer = networks["transformer"]
        vae = networks["vae"]
        width, height = (int(side) // vae.config.scale_factor_spatial for side in model.video.size.split("x"))
        later_frames = model.video.frames // vae.config.scale_factor_temporal
        latents = torch.empty(1, vae.config.z_dim, 1 + later_frames, height, width)
        prompt = torch.empty(1, TEXT_TOKENS, transformer.config.text_dim)

        one_pass = _count(transformer, latents, torch.empty(1), prompt)
        keys = _count(_project_prompt, transformer, prompt)
        first_frame = _count(vae.decode, latents[:, :, :1])
        later_frame = _count(vae.decode, latents[:, :, :2]) - first_frame
        flops = {
            "transformer": PASSES * model.video.steps * (one_pass - keys),
            "text keys": PASSES * keys,
            "VAE": first_frame + later_frames * later_frame,
            "text encoder": sum(_count(block, prompt) for block in networks["text_encoder"].encoder.block),
        }
        tokens = transformer.patch_embedding(latents)[0, 0].numel()
    return {**asdict(model.video), "blocks": len(transformer.blocks), "tokens": tokens, "flops": flops}


def _project_prompt(transformer: Any, prompt: torch.Tensor) -> None:
    embedded = transformer.condition_embedder.text_embedder(prompt)
    for block in transformer.blocks:
        block.attn2.to_k(embedded)
        block.attn2.to_v(embedded)


def _count(function: Callable[..., Any], *arguments: Any) -> int:
    with FlopCounterMode(display=False) as counter:
        function(*arguments)
    return counter.get_total_flops()
