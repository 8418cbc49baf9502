"""A cache is filled at its first use, which may be within a training step's autocast."""

import torch

from aiprod.training.miniature.latent_cache import ClipSet, load_or_encode, load_or_sample
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.miniature import SHIPPED_WEIGHTS


def test_latents_made_within_autocast_are_those_made_outside(tmp_path):
    clips = ClipSet(size=32, num_frames=5, count=2, mix=SceneMix())
    outside = load_or_encode(tmp_path / "outside", clips, weights=SHIPPED_WEIGHTS, device="cpu")
    with torch.autocast("cpu", torch.bfloat16):
        within = load_or_encode(tmp_path / "within", clips, weights=SHIPPED_WEIGHTS, device="cpu")
    assert torch.equal(within, outside)


def test_sampled_rows_of_float16_are_joined_within_autocast(tmp_path):
    def make(rows):
        return {"numbers": torch.tensor(rows, dtype=torch.float16)}

    with torch.autocast("cpu", torch.bfloat16):
        joined = load_or_sample(tmp_path / "rows", None, make, count=3, batch=2, weights=SHIPPED_WEIGHTS)
    assert joined["numbers"].tolist() == [0, 1, 2]
