"""Encode a reference video to the latents of the model MiniMax-H3, in short clips of frames, to save memory.

This replaces the step ("block") of diffusers' pipeline that encodes references. That block holds the whole video in FP32,
which takes up to 4.3 GB, and also makes copies of it.
"""

import copy
import math
from collections.abc import Callable
from typing import Any

import numpy as np
import torch
from diffusers.models.autoencoders.vae import DiagonalGaussianDistribution
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor


@torch.inference_mode()
def encode_reference(pipeline: Any, frames: UInt8[np.ndarray, "T H W 3"], *, watch: Callable[[], None]) -> Float[Tensor, "1 C t h w"]:
    """Encode a reference video to the same latents as diffusers' block does.

    H3 encodes only certain lengths. This function pads a video of another length by repeating its last frame, whereas
    diffusers shortens the video. `watch` is called after each clip, and may raise an error to stop the work.
    """
    config = pipeline.vae.config
    # A valid length consists of whole clips and a fixed number of extra frames: by default, 17 * n + 5 frames.
    clip_frames = pipeline.vae_frames_per_chunk
    extra_frames = pipeline.vae_latents_per_chunk  # despite its name, diffusers also uses this value as a number of frames
    clip_count = max(math.ceil((len(frames) - extra_frames) / clip_frames), 1)
    padded_length = clip_count * clip_frames + extra_frames
    frame_numbers = torch.arange(padded_length).clamp(max=len(frames) - 1)  # the padding repeats the last frame's number
    # The VAE drops the last `token_drop` latents of whatever it encodes. That must happen once, at the end of the
    # video, so encode the clips with a copy that drops none. The copy shares the weights.
    vae = copy.copy(pipeline.vae)
    vae.register_to_config(token_drop=0)

    moments: list[Tensor] = []  # each clip's means and log-variances
    for numbers in frame_numbers.split(clip_frames):
        clip = torch.from_numpy(frames)[numbers]
        pixels = rearrange(clip.to(vae.device), "t h w c -> 1 c t h w").float() / 255
        pixels = (pixels - _by_channel(pipeline.pixel_mean, pixels)) / _by_channel(pipeline.pixel_std, pixels)
        moments.append(vae.encode(pixels).latent_dist.parameters)
        watch()

    posterior = DiagonalGaussianDistribution(torch.cat(moments, dim=2)[:, :, : -config.token_drop])
    sampled = posterior.sample(torch.Generator().manual_seed(pipeline.keyframe_encode_seed))
    latents = sampled.half().float().cpu()  # the model was trained on latents rounded to FP16
    return (latents - _by_channel(config.latents_mean, latents)) / _by_channel(config.latents_std, latents)


def _by_channel(values: tuple[float, ...], like: Tensor) -> Tensor:
    return like.new_tensor(values).view(-1, 1, 1, 1)
