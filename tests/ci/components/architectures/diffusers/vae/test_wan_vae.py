"""Wan's tuned encoder and decoder compute what diffusers' do."""

import copy
from typing import Any

import pytest
import torch
from diffusers import AutoencoderKLWan
from torch import Tensor
from torch.utils.flop_counter import FlopCounterMode

from aiprod.capacity.rehearsal.runner import cut_after
from aiprod_components.architectures.diffusers.wan_decoder import WanDecoder, stream_frames
from aiprod_components.architectures.diffusers.wan_encoder import WanEncoder
from aiprod_components.kernels import frame_convolution
from deployments.replica.gpu.weight_groups import find_weights
from testbed.models.true_sizes import WAN_5B_VAE
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.small_videos import CPU, run_steps

VERSIONS = {"2.1": {}, "2.2": WAN_5B_VAE}
ROUNDING = 1e-5  # of sums in float32 that are taken in another order


@pytest.fixture(params=VERSIONS)
def vae(request: pytest.FixtureRequest) -> Any:
    with torch.random.fork_rng(), torch.no_grad():
        torch.manual_seed(0)
        made = AutoencoderKLWan(**VERSIONS[request.param] | {"base_dim": 8, "decoder_base_dim": 8, "num_res_blocks": 1})
        for name, weight in made.named_parameters():
            if name.endswith("gamma"):
                weight.uniform_(0.5, 1.5)
    return made.eval().requires_grad_(False)


def noise(*shape: int) -> Tensor:
    return torch.randn(shape, generator=torch.Generator().manual_seed(0))


def error(made: Tensor, expected: Tensor) -> float:
    assert made.shape == expected.shape
    return float((made - expected).norm() / expected.norm())


def decibels(made: Tensor, expected: Tensor) -> float:
    return float(10 * torch.log10(4 / (made - expected).square().mean()))


def decode(vae: Any, latents: Tensor, dtype: torch.dtype) -> Tensor:
    tuned = copy.deepcopy(vae)
    tuned.decoder = WanDecoder(tuned.decoder, dtype)
    return torch.cat([*stream_frames(tuned, latents)], dim=2)


def test_the_decoder_differs_by_rounding(vae: Any):
    latents = noise(1, vae.z_dim, 4, 2, 3)
    expected = vae.decode(latents).sample
    assert error(decode(vae, latents, torch.float32), expected) < ROUNDING
    assert decibels(decode(vae, latents, torch.float16), expected) > 60


def test_a_video_that_overflows_float16_goes_on_in_bfloat16(vae: Any, caplog: pytest.LogCaptureFixture):
    latents = noise(1, vae.z_dim, 3, 2, 2)
    latents[:, :, 1] *= 1e6
    assert decibels(decode(vae, latents, torch.float16), vae.decode(latents).sample) > 40
    assert "latent frame 1 is not finite" in caplog.text


@pytest.mark.parametrize("shown", [(0,), (0, 48), (2, 27)], ids=str)
def test_the_encoder_differs_by_rounding_wherever_empty_frames_end(vae: Any, shown: tuple[int, ...]):
    video = torch.zeros(1, 3, 49, 16, 32)
    video[:, :, shown] = noise(1, 3, len(shown), 16, 32)
    expected = vae.encode(video).latent_dist.parameters
    assert error(WanEncoder(vae)(video).latent_dist.parameters, expected) < ROUNDING


@pytest.mark.slow
def test_empty_frames_take_less_than_half_of_the_work(vae: Any, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(frame_convolution, "ONEDNN_DEVICE_TYPES", ())  # which the counter does not know
    video = noise(1, 3, 81, 16, 16)
    with FlopCounterMode(display=False) as full:
        WanEncoder(vae)(video)
    video[:, :, 1:] = 0
    with FlopCounterMode(display=False) as empty:
        WanEncoder(vae)(video)
    assert empty.get_total_flops() < full.get_total_flops() / 2


def test_a_shared_process_finds_the_folded_weights_to_move(vae: Any):
    decoder = WanDecoder(vae.decoder, torch.float16)
    assert sum(each.nbytes() for each in find_weights(decoder, CPU).storages) == sum(each.nbytes for each in decoder.parameters())


@pytest.mark.parametrize("name", ["wan-2.2-a14b-i2v", pytest.param("wan-vace", marks=pytest.mark.slow)])
def test_a_first_and_a_last_frame_are_encoded_as_by_the_reference(name: str, folder_of: FolderOf):
    def encoded(**options: Any) -> Tensor:
        served = Served(folder_of(name), **options)
        plan = served.read(input_reference=sent(pattern(32)), last_frame=sent(pattern(32, shift=90)), num_frames=25).plan
        *_, image = run_steps(cut_after(plan, {"vae_encoder"}), served.stages).values()
        results, latents = image.open(CPU)
        return (latents or results["prepare_video_latents"])[0]

    assert error(encoded(), encoded(reference=True)) < ROUNDING
