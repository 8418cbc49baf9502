"""Previews are a linear map of latents, and resemble what the VAE decodes."""

from typing import cast

import torch

from aiprod.training.miniature.dataset import FIRST_HELD_OUT_SEED, render_clips, scenes_from_seeds
from aiprod.training.miniature.quality.examiner import psnr
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.objectives.preview import preview_target
from aiprod_components.architectures import make_family
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.models.preview import LatentPreview, PreviewConfig
from tests.support.seeds import seeded as seeded


def test_a_preview_has_a_patch_for_every_position_and_a_frame_for_every_latent_frame():
    preview = LatentPreview(PreviewConfig(latent_channels=4, patch=6))
    assert preview(torch.randn(2, 4, 3, 1, 5)).shape == (2, 3, 3, 6, 30)


def test_a_pixel_depends_on_the_four_nearest_positions_only():
    preview = LatentPreview(PreviewConfig(latent_channels=4, patch=4))
    latents = torch.randn(1, 4, 2, 4, 4)
    nudged = latents.clone()
    nudged[:, :, 1, 1, 2] += 1
    changed = (preview(nudged) != preview(latents)).any(dim=1)[0]
    # The position's own 4 x 4 pixels, and half a patch around them, in its own frame only.
    assert changed[1, 2:10, 6:14].all()
    assert changed.sum() == 64


def test_the_shipped_preview_resembles_decoded_frames():
    family = make_family("miniature")
    vae, preview = cast(VideoVAE, family.load("vae")), family.load("preview")
    seeds = range(FIRST_HELD_OUT_SEED + 100, FIRST_HELD_OUT_SEED + 104)
    with torch.inference_mode():
        clips = [vae.encode(to_unit(render_clips(scenes_from_seeds([seed], mix=SceneMix()), num_frames=17, size=64))) for seed in seeds]
        likenesses = [psnr(preview(latents).clamp(0, 1), preview_target(latents, vae=vae, patch=8)) for latents in clips]
    assert sum(likenesses) / len(likenesses) > 23
