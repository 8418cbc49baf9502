"""Models with two latents in a token, passed latents and a linear code, on the path that serves them. All weights are random."""

from dataclasses import replace
from functools import cache

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.denoiser import Denoiser, Refiner
from aiprod_components.calls import AudioPin, Denoise, Guidance, Guide, LoraUse, Pin, Refine, Sampling
from aiprod_components.diffusion.conditioning import guide_tokens
from aiprod_components.diffusion.positions import grid_positions, guide_positions
from aiprod_components.local import NoProgress
from aiprod_components.models.aiprod_v2.backbone import Context, merge_into_patches, tokens_of
from aiprod_components.models.tiling import Tiling, decode_last, decode_stream, encode_stream
from aiprod_components.tensors import AudioLatents, Latents, PromptEmbeds
from aiprod_components.values import LatentGrid, VideoShape
from testbed.models.tiny_aiprod import BACKBONE, CHANNELS, CONFIGS, TEXT_WIDTH, drawn_network, write_model

GRID = LatentGrid(time=4, space=16, channels=CHANNELS)
ROUNDING = {"rtol": 1e-4, "atol": 1e-4}  # float32, summed in another order
SAMPLING = Sampling((1.0, 0.7, 0.3, 0.0), Guidance(2.0), 1)
KINDS = ("plain", "pins", "guides", "skip guidance", "lora", "given sound", "refining")
WIDTHS = pytest.mark.parametrize("columns", [1, 3, 4])


def drawn(*shape, seed=0):
    return torch.randn(*shape, generator=torch.Generator().manual_seed(seed))


def video_of(columns, *, rows=2, num_frames=9):
    return VideoShape(num_frames=num_frames, height=16 * rows, width=16 * columns, frame_rate=16.0)


def latents_of(video, seed=0):
    return Latents(drawn(1, *GRID.shape_of(video), seed=seed))


def call_of(kind, columns):
    video = video_of(columns)
    embeds, mask = drawn(1, 5, TEXT_WIDTH), torch.ones(1, 5, dtype=torch.bool)
    plain = Denoise(PromptEmbeds(embeds, mask, embeds[:, :1], mask[:, :1]), video, SAMPLING)
    image, smaller = video_of(columns, num_frames=1), video_of(max(columns - 1, 1), rows=1)
    pins = (Pin(latents_of(image), 0, 1.0), Pin(latents_of(image, 1), 8, 0.5))
    guides = (Guide(latents_of(image), image, 8, 0.7), Guide(latents_of(smaller), smaller, 0, 1.0))
    return {
        "plain": plain,
        "pins": replace(plain, pins=pins),
        "guides": replace(plain, pins=pins[:1], guides=guides),
        "skip guidance": replace(plain, sampling=replace(SAMPLING, guidance=Guidance(2.0, stg_scale=1.0, stg_blocks=(0, 2)))),
        "lora": replace(plain, loras=(LoraUse("distilled", 1.0),)),
        "given sound": replace(plain, audio_pins=(AudioPin(AudioLatents(drawn(1, CHANNELS, 14, 1)), 0, (0, 14)),)),
        "refining": Refine(plain.prompt_embeds, latents_of(video), video, replace(SAMPLING, sigmas=(0.5, 0.2, 0.0)), pins, guides),
    }[kind]


@pytest.fixture(scope="module")
def stage_of(tmp_path_factory):
    folder = write_model(tmp_path_factory.mktemp("model"), networks=set(CONFIGS) - {"text_encoder"})

    @cache
    def stage_of(kind=Denoiser, **options):
        return kind(make_family("aiprod", weights=str(folder), **options), device=torch.device("cpu"))

    return stage_of


@pytest.fixture(scope="module")
def result_of(stage_of):
    @cache
    def result_of(kind, columns, **options):
        stage = stage_of(Refiner if kind == "refining" else Denoiser, **options)
        return numbers_in(stage.run(call_of(kind, columns), NoProgress()))

    return result_of


def numbers_in(latents):
    return torch.cat([part.flatten() for part in (latents.video, latents.audio) if part is not None])


@WIDTHS
@pytest.mark.parametrize("kind", KINDS)
def test_shared_noise_levels_give_the_result_of_the_reference(result_of, kind, columns, monkeypatch):
    expected = result_of(kind, columns, reference=True)
    torch.testing.assert_close(result_of(kind, columns), expected, **ROUNDING)
    monkeypatch.setattr("aiprod_components.models.aiprod_v2.backbone.SYNCHRONOUS_DEVICE_TYPES", [])  # as on a GPU
    torch.testing.assert_close(result_of(kind, columns, precision="float32"), expected, **ROUNDING)


@pytest.mark.parametrize("kind", KINDS[1:-1])
def test_every_condition_changes_the_images(result_of, kind):
    images = GRID.tokens_of(video_of(3)) * CHANNELS
    other = "pins" if kind == "guides" else "plain"
    assert (result_of(kind, 3) - result_of(other, 3))[:images].abs().max() > 1e-3


@WIDTHS
def test_a_pinned_frame_stays_as_it_is(stage_of, columns):
    call = call_of("pins", columns)
    made = stage_of().run(call, NoProgress())
    assert made.video.shape[1:] == GRID.shape_of(call.video)
    assert torch.equal(made.video[:, :, :1], call.pins[0].latents.video)


@pytest.mark.parametrize("columns", [3, 4])
@pytest.mark.parametrize("threshold", [0.0, 1e9])
def test_requests_in_a_batch_get_what_they_get_alone(stage_of, result_of, columns, threshold):
    stage, kinds = stage_of(cache=threshold), ("plain", "pins", "skip guidance", "lora")
    states = [stage.start(call_of(kind, columns)) for kind in kinds]
    for _ in range(SAMPLING.num_inference_steps):
        states = stage.step(states)
    for kind, state in zip(kinds, states, strict=True):
        torch.testing.assert_close(numbers_in(stage.finish(state)), result_of(kind, columns, cache=threshold), **ROUNDING)


@pytest.mark.parametrize("kind", KINDS)
def test_a_block_cache_that_skips_nothing_changes_no_bit(result_of, kind):
    assert torch.equal(result_of(kind, 3, cache=1e-9), result_of(kind, 3))


def test_a_request_with_guides_and_a_block_cache_goes_on_from_its_kept_state(stage_of, result_of):
    stage, call = stage_of(cache=1e9), call_of("guides", 3)
    (state,) = stage.step([stage.start(call)])
    state = stage.resume(stage.start(call), stage.save_checkpoint(state))
    while state.done < state.total:
        (state,) = stage.step([state])
    assert torch.equal(numbers_in(stage.finish(state)), result_of("guides", 3, cache=1e9))


@pytest.mark.parametrize("kind", ["guides", "lora", "refining"])
def test_bfloat16_differs_by_its_rounding(result_of, kind):
    exact = result_of(kind, 3)
    error = (result_of(kind, 3, precision="bfloat16") - exact).norm() / exact.norm()
    assert 0 < error < 0.02  # a few times its precision of 2 ** -8


def test_a_preview_has_every_latent_of_an_odd_width(stage_of):
    stage = stage_of()
    before = stage.start(call_of("plain", 3))
    (after,) = stage.step([before])
    assert stage.preview(before, after).shape == (3, 2 * 2, 3 * 2, 3)


def tokens_for(latents, video, guides=None):
    levels = torch.full((1, 1, *latents.shape[2:]), 0.5)
    return tokens_of(latents, levels=levels, positions=grid_positions(video, grid=GRID), guides=guides)


def test_no_token_spans_two_rows_or_two_guides():
    video, image = video_of(3), video_of(3, num_frames=1)
    guide = guide_tokens(latents_of(image).video, guide_positions(image, video=video, frame=8, grid=GRID), patch=2)
    tokens = merge_into_patches(tokens_for(latents_of(video).video, video, guide), 2)
    rows = 3 * 2 + 2
    assert tokens.positions[0, :, 2].tolist() == [16.0, 40.0] * rows  # the middle of two latents, and of the last one alone
    assert tokens.positions[0, :, 1].tolist() == [8.0, 8.0, 24.0, 24.0] * (rows // 2)
    assert tokens.sigmas[0].tolist() == [0.5] * 12 + [0.0] * 4


@WIDTHS
def test_passed_latents_return_to_their_own_place(columns):
    backbone, video = drawn_network(replace(BACKBONE, predicts_clean=False)), video_of(columns)
    for weight in (*backbone.leave.parameters(), backbone.image.leave.weight, backbone.passed.weight):
        weight.zero_()
    backbone.passed.bias.fill_(1.0)
    tokens = tokens_for(latents_of(video).video, video)
    context = Context(drawn(1, 2, TEXT_WIDTH), torch.ones(1, 2, dtype=torch.bool), torch.tensor([[32.0, 48.0, 16.0]]))
    assert torch.equal(backbone(tokens, context), tokens.values)


@pytest.fixture(scope="module")
def vae():
    return drawn_network(CONFIGS["vae"])


@pytest.mark.parametrize("chunk", [1, 2])
def test_a_linear_code_in_chunks_equals_the_whole(vae, chunk):
    tiling, latents = Tiling(8, 4, chunk), drawn(1, CHANNELS, 5, 2, 3)
    frames = vae.decode(latents)
    torch.testing.assert_close(torch.cat(list(decode_stream(vae, latents, tiling=tiling)), dim=2), frames, **ROUNDING)
    torch.testing.assert_close(torch.cat(list(encode_stream(vae, frames, tiling=tiling)), dim=2), vae.encode(frames), **ROUNDING)


@pytest.mark.parametrize("chunk", [2, 5])
def test_the_last_frames_of_a_linear_code_are_those_of_the_whole(vae, chunk):
    latents = drawn(1, CHANNELS, 5, 2, 3)
    last = decode_last(vae, latents, count=9, tiling=Tiling(8, 4, chunk))
    torch.testing.assert_close(last, vae.decode(latents)[:, :, -9:], **ROUNDING)


def test_a_linear_code_in_tiles_differs_only_where_a_tile_lacks_a_neighbour():
    vae, tiling, latents = drawn_network(CONFIGS["vae"]), Tiling(8, 4, 2), drawn(1, CHANNELS, 3, 2, 12)
    vae.encoder.mu.weight.zero_()  # the networks see further, and are not exact in tiles
    vae.decoder.to_pixels.weight.zero_()
    frames = vae.decode(latents)
    tiled = torch.cat(list(decode_stream(vae, latents, tiling=tiling)), dim=2)
    errors = (tiled - frames).abs().unflatten(4, (12, 16)).amax(dim=(0, 1, 2, 3, 5))
    assert (errors > 1e-4).nonzero().flatten().tolist() == [4, 7]  # the inner ends of the two tiles
    torch.testing.assert_close(torch.cat(list(encode_stream(vae, frames, tiling=tiling)), dim=2), vae.encode(frames), **ROUNDING)
