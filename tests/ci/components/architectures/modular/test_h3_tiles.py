"""H3's decoder takes diffusers' tiles in batches, and divides them among ranks."""

from contextlib import closing
from functools import partial

import pytest
import torch
from diffusers import AutoencoderKLMiniMaxH3

from aiprod_components.architectures.modular.h3_tiles import decode_clip, decode_in_batches, lay_out_tiles
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.detection import CPU
from aiprod_components.local import NoProgress
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from aiprod_components.tensors import TensorTree
from aiprod_components.values import VideoShape
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.ltx2.rank_processes import RankProcess


@pytest.fixture
def vae(h3):
    return AutoencoderKLMiniMaxH3.from_pretrained(h3 / "vae").requires_grad_(False)


def noise(*shape):
    return torch.randn(shape, generator=torch.Generator().manual_seed(0))


def test_the_tiles_of_every_size_are_those_of_diffusers(vae):
    for side in range(64, 2017, 32):
        rows, _ = lay_out_tiles(vae, height=side, width=64)
        assert (rows.starts, [rows.size] * len(rows.starts), rows.overlaps) == vae._split_tiles(side, 256, 64)


@pytest.mark.parametrize(("at_once", "passes", "tolerance"), [(1, 12, 0), (7, 2, 1e-5)])  # a batch may sum in another order
def test_a_clip_is_that_of_diffusers_in_fewer_passes(at_once, passes, tolerance, vae):
    vae.enable_tiling(64, 64, 16, 16)
    latents, counted = noise(1, 24, 7, 8, 11), []
    expected = vae.decode(latents).sample
    vae.decoder.register_forward_hook(lambda *_: counted.append(1))
    made = decode_clip(vae, latents, partial(decode_in_batches, vae, at_once=at_once))
    torch.testing.assert_close(made, expected, atol=tolerance, rtol=0)
    assert len(counted) == passes


@pytest.mark.slow
@pytest.mark.parametrize("width", [64, 512])  # one tile leaves a rank without any
def test_two_ranks_decode_the_frames_of_one_process(width, h3):
    model = Served(h3)
    call = DecodeVideo((TensorTree.of({"latents": noise(1, 24, 12, 4, width // 16)}),), VideoShape(39, 64, width, 24.0))
    with closing(make_stage("vae_decoder", model.family, device=CPU, ranks=Ranks(2, RankProcess, timeout=60.0))) as shared:
        made, expected = (torch.cat([*each.frames(call, NoProgress())], dim=1).int() for each in (shared, model.stages["vae_decoder"]))
    assert made.shape == (1, 39, 64, width, 3) and (made - expected).abs().max() <= 1
