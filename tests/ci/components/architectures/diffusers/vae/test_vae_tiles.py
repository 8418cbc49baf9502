"""`tiling: auto` takes the largest tiles that fit in free GPU memory, which depends on the GPU and the weights on it."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest
import torch

from aiprod.capacity.rehearsal.meter import Meter
from aiprod.capacity.rehearsal.runner import outlined, rehearse
from aiprod_components.architectures import family_without_weights, make_family
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.diffusers.vae_tiles import VAES, Mosaic
from aiprod_components.architectures.diffusers.wan_decoder import WanDecoder, stream_frames
from aiprod_components.architectures.diffusers.wan_layers import WAN_VAE
from aiprod_components.architectures.hf.outline import build_network
from aiprod_components.architectures.ltx2.tiles import LATENT_SCALE, fit_tile
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.vae_memory import NO_BUDGET, MemoryBudget
from aiprod_components.errors import CancelledError
from aiprod_components.models.tile_choice import WORKSPACE_FACTOR, Cut, choose_size, find_cuts
from aiprod_components.models.tiling import tiles_along
from aiprod_components.stages import make_stage, vae_memory
from aiprod_components.stages.video_file import in_bytes
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape
from testbed.models.true_sizes import FLUX_VAE, WAN_5B_VAE
from tests.support.components.architectures.diffusers.decoding import Cancelling, call_for, frames_of
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.parameters import slow_but
from tests.support.small_videos import CPU


@pytest.mark.parametrize(
    ("planned", "most", "may_stay_untiled", "ranks", "expected"),
    [
        (44 * 80, 44 * 80, False, 1, (44, 80)),
        (3000, 9000, False, 1, (44, 42)),
        (3000, 9000, True, 1, (44, 80)),
        (3000, 3000, True, 1, (44, 42)),
        (0, 0, False, 1, (14, 15)),
        (9000, 9000, True, 2, (44, 42)),
        (9000, 9000, False, 8, (24, 23)),
    ],
)
def test_only_memory_and_ranks_ask_for_tiles(planned: int, most: int, may_stay_untiled: bool, ranks: int, expected: tuple[int, int]):
    cuts = [[Cut(1, 1)], *(find_cuts(side, small=16, overlap=4) for side in (44, 80))]
    room = MemoryBudget(WORKSPACE_FACTOR * planned, WORKSPACE_FACTOR * most)
    assert choose_size(cuts, lambda size: size[1] * size[2], room, may_stay_untiled=may_stay_untiled, ranks=ranks) == (1, *expected)


@pytest.mark.parametrize(
    ("gigabytes", "share", "cards", "is_shared", "planned"),
    [
        (80, 1.0, 8.0, False, 79.5 / 1.05 - 1),
        (80, 1.0, 1.0, True, 79.5 / 1.05 - 41),
        (40, 1.0, 1.0, True, 39.5 / 1.05 - 1),  # the other weights leave the card
        (80, 0.25, 1.0, False, (78.5 / 1.05 - 41) / 4),
        (80, 0.25, 8.0, False, (79 / 1.05 - 11) / 4),  # the denoiser has other cards
        (24, 0.25, 1.0, False, (23 / 1.05 - 11) / 4),  # the denoiser must be on another machine
    ],
)
def test_the_room_is_a_share_of_what_weights_leave(
    gigabytes: int, share: float, cards: float, is_shared: bool, planned: float, monkeypatch: pytest.MonkeyPatch
):
    sizes = {"text_encoder": 10e9, "denoiser": 30e9, "vae_decoder": 1e9}
    monkeypatch.setattr(vae_memory, "resident_bytes", lambda _, stage: sizes.get(stage, 0.0))
    family = make_family("miniature")
    process = [(family, stage) for stage in (sizes if is_shared else ["vae_decoder"])]
    room = vae_memory.budget_of_replica(family, "vae_decoder", process=process, memory=gigabytes * 1e9, share=share, gpus=cards)
    assert room.planned == pytest.approx(planned * 1e9)


@pytest.mark.parametrize(("frames", "is_whole"), [(16, True), (17, False)])
def test_ltx2_tiles_what_cuda_cannot_pad_on_any_gpu(frames: int, is_whole: bool):
    """At 1920x1088, diffusers' decoder pads 2**31 numbers from 129 frames on."""
    size = fit_tile(torch.empty(1, 128, frames, 34, 60, device="meta"), LATENT_SCALE, tiling="auto", budget=MemoryBudget(1e12, 1e12))
    assert ((size.frames, size.side, size.width) == (frames, 34, 60)) == is_whole


def test_tiles_of_what_looks_at_no_neighbour_blend_into_the_whole():
    latents = torch.randn(1, 3, 2, 9, 14, generator=torch.Generator().manual_seed(0))
    enlarge = partial(torch.nn.functional.interpolate, scale_factor=(1, 4, 4))
    mosaic = Mosaic(*(tiles_along(side, tile=6, overlap=2) for side in (9, 14)))
    tiles = [enlarge(latents[..., rows, columns]) for rows, columns in mosaic.windows]
    torch.testing.assert_close(mosaic.add(mosaic.add(None, tiles[:4], first=0), tiles[4:], first=4), enlarge(latents))


@pytest.mark.parametrize(
    "name", slow_but(["wan-2.2-5b", "flux-2-klein", "qwen-image", "cogvideox", "mochi", "hunyuan-video-1.5", "kandinsky-5"], "wan-2.2-5b")
)
@torch.inference_mode()
def test_a_video_is_whole_with_room_and_in_tiles_without(name: str, folder_of: FolderOf):
    family: Any = make_family("it", weights=str(folder_of(name)), precision="float32")
    call: Any = call_for(family, name)
    (latents,), _ = call.clips[0].open(CPU)
    vae = load_part(family, "vae")
    overlap = {"wan-2.2-5b": 4, "hunyuan-video-1.5": 4, "flux-2-klein": 32}.get(name, 8)
    left = latents[..., : (latents.shape[-1] + overlap + 1) // 2]
    for room, seen in ((MemoryBudget(1e12, 1e12), latents), (NO_BUDGET, left)):
        decoded = vae.decode(seen).sample
        expected = torch.cat([*in_bytes(decoded if decoded.ndim == 5 else decoded.unsqueeze(2))], dim=1)
        made = frames_of(make_stage("vae_decoder", replace(family, vae_budget=room), device=CPU), call)
        unblended = slice(expected.shape[3] // 2)
        assert (made[:, :, :, unblended].int() - expected[:, :, :, unblended]).abs().max() <= 1


@pytest.mark.parametrize(("tiling", "tiles"), [("never", 1), ("always", 2)])
def test_wan_yields_frames_as_they_come_and_stops_when_cancelled(tiling: str, tiles: int, folder_of: FolderOf):
    family = make_family("it", weights=str(folder_of("wan-2.2-5b")), tiling=tiling)
    frames = make_stage("vae_decoder", family, device=CPU).frames(call_for(family, "wan-2.2-5b"), Cancelling(at=2 * tiles - 1))
    assert next(frames).shape == (1, 1, 16, 288, 3)
    with pytest.raises(CancelledError, match=f"of {2 * tiles}"):
        next(frames)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "space"), VAES)
def test_a_footprint_is_what_the_published_vae_takes(name: str, space: int):
    footprint = VAES[name, space].footprint
    tile = (5 if footprint.later_frame else 1, 192 // space, 256 // space)
    sizes = {(WAN_VAE, 16): WAN_5B_VAE, ("AutoencoderKL", 8): FLUX_VAE}.get((name, space), {})
    with torch.inference_mode(), Meter() as meter, torch.device("meta"):
        vae: Any = build_network("diffusers", name, config_values=sizes, dtype=torch.bfloat16)
        if name == WAN_VAE:
            vae.decoder = WanDecoder(vae.decoder, torch.bfloat16)
        shape = tile[1:] if name.endswith(("KL", "Flux2")) else tile
        latents = torch.empty(1, vae.config.get("z_dim") or vae.config.latent_channels, *shape, dtype=torch.bfloat16)
        weights = meter.begin()
        list(stream_frames(vae, latents) if name == WAN_VAE else vae.decode(latents))
    assert 0.7 < (meter.peak_bytes - weights) / (2 * footprint.peak_values(tile, space=space)) < 1.05


@pytest.mark.slow
@pytest.mark.parametrize(("name", "shape", "tight"), [("ltx2", (128, 16, 34, 60), 16e9), ("aiprod", (256, 3, 68, 120), 7e9)])
def test_other_families_use_their_room_and_stay_within_it(name: str, shape: tuple[int, ...], tight: float):
    family = outlined(family_without_weights(name) or make_family(name, weights="random"))
    call = DecodeVideo((Latents(torch.zeros(1, *shape)),), VideoShape(num_frames=121, height=1088, width=1920, frame_rate=24.0))
    small, fitted, whole = (rehearse(replace(family, vae_budget=MemoryBudget(size, size)), call)[0] for size in (0.0, tight, 70e9))
    assert whole.flops < fitted.flops < small.flops
    assert tight / 2 < fitted.working_bytes < tight
