"""Compute options save memory or time: what stays equal, what is refused, and where tiles can be seen."""

import itertools
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from typing import Any, cast

import pytest
import torch
from einops import repeat
from torch import Tensor, nn
from torch._dynamo.utils import counters

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf import placement
from aiprod_components.architectures.ltx2 import tiles
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.network import JointNetwork
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.architectures.ltx2.text_encoder import LTX2PromptEncoder
from aiprod_components.architectures.ltx2.tiles import LATENT_SCALE, PIXEL_SCALE, TileSize, run_tiled
from aiprod_components.architectures.ltx2.vae_decoder import LTX2VAEDecoder
from aiprod_components.calls import DecodeVideo, EncodePrompt, LoraUse
from aiprod_components.devices.vae_memory import NO_BUDGET
from aiprod_components.errors import ConfigError
from aiprod_components.local import NoProgress
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape
from deployments.config.settings import FamilyArgs
from testbed.models.tiny_ltx2 import VERSIONS
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.components.architectures.ltx2.passes import answers
from tests.support.parameters import slow_but
from tests.support.pretend_attention import pretend_backends

CPU = torch.device("cpu")
WHOLE_FITTING = LTX2Options()
FamilyOf = Callable[..., LTX2Family]

TIGHT = TileSize(frames=9, side=5, overlap_frames=4, overlap_side=2)


@pytest.fixture
def family_of(folder_of: FolderOf) -> FamilyOf:
    def family(version: str = "2.3", variant: str = "dev", **options: Any) -> LTX2Family:
        folder = folder_of(version)
        return cast(LTX2Family, make_family("ltx2", weights=str(folder), loras=str(folder.parent / "loras"), variant=variant, **options))

    return family


def differences(new: list[Tensor], old: list[Tensor]) -> list[float]:
    """Relative, of each part."""
    return [float((one.float() - other.float()).norm() / other.float().norm()) for one, other in zip(new, old, strict=True)]


def memory_of(network: nn.Module) -> int:
    return sum(weight.numel() * weight.element_size() for weight in network.parameters())


def transformer_of(family: LTX2Family, **fused: str) -> Any:
    return JointNetwork(family, "transformer", device=CPU, **fused)._transformer


# Options


def test_options_come_from_the_config_as_they_are(folder_of: FolderOf):
    weights = str(folder_of("2.3"))
    made = cast(LTX2Family, FamilyArgs(name="ltx2", weights=weights, precision="float8", attention="native", tiling="always").make())
    assert made.options == LTX2Options(precision="float8", attention="native", tiling="always") and made.dtype == torch.bfloat16
    assert cast(LTX2Family, FamilyArgs(name="ltx2", weights=weights).make()).options == WHOLE_FITTING


@pytest.mark.parametrize("option", LTX2Options.choices)
def test_an_unknown_value_is_refused_with_those_there_are(option: str):
    with pytest.raises(ConfigError, match=rf"{option} 'fast'.*{LTX2Options.choices[option][-1]}"):
        LTX2Options(**{option: "fast"})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "options",
    [
        {"compile": True, "offload": "group"},
        {"cache": 0.05, "offload": "group"},
        {"compile": True, "precision": "float8"},
        {"attention": "flash3", "precision": "float32"},
    ],
)
def test_what_does_not_go_together_is_refused_when_the_config_is_read(options: dict[str, Any], folder_of: FolderOf):
    with pytest.raises(ConfigError, match="leave"):
        FamilyArgs(name="ltx2", weights=str(folder_of("2.3")), **options).make()


@pytest.mark.parametrize("option", [{"offload": "group"}, {"tiling": "never"}])
def test_other_families_have_no_such_options(option: dict[str, Any]):
    with pytest.raises(ConfigError, match=rf"{next(iter(option))}.*miniature.*precision, compile, cache"):
        make_family("miniature", **option)


@pytest.mark.parametrize("option", ["precision", "compile", "attention", "tiling"])
def test_what_changes_the_last_bits_changes_the_fingerprint(option: str, family_of: FamilyOf):
    other = True if option == "compile" else LTX2Options.choices[option][-1]
    assert asdict(family_of(**{option: other}).options) != asdict(WHOLE_FITTING)
    assert family_of(**{option: other}).fingerprint != family_of().fingerprint


def test_every_gpu_can_keep_weights_in_float8_and_only_gpus_can_offload():
    """An A100 too: weights are widened before it computes with them."""
    for device in ("cpu", "cuda"):
        placement.check_device(LTX2Options(precision="float8"), torch.device(device))
    placement.check_device(LTX2Options(offload="group"), torch.device("cuda"))
    with pytest.raises(ConfigError, match="leave offload out"):
        placement.check_device(LTX2Options(offload="group"), CPU)


def test_apple_s_gpu_has_no_float8():
    with pytest.raises(ConfigError, match=r"precision float8.*Apple"):
        placement.check_device(LTX2Options(precision="float8"), torch.device("mps"))


def test_a_stage_that_cannot_offload_does_not_start(family_of: FamilyOf):
    with pytest.raises(ConfigError, match="the device is cpu"):
        LTX2PromptEncoder(family_of(offload="group"), device=CPU)
    with pytest.raises(ConfigError, match="the device is cpu"):
        JointNetwork(family_of(offload="group"), "transformer", device=CPU)


# float8


@pytest.mark.parametrize("version", slow_but(VERSIONS, "2.3"))
def test_float8_halves_the_transformer_and_stays_near(version: str, family_of: FamilyOf):
    wide, narrow = (transformer_of(family_of(version, precision=precision)) for precision in ("bfloat16", "float8"))
    assert memory_of(narrow) < 0.55 * memory_of(wide)
    # Three bits of a mantissa in two blocks of random weights; bfloat16 is 0.01 from float32 here.
    assert max(differences(answers(narrow), answers(wide))) < 0.1
    assert max(differences(answers(narrow), answers(wide))) > 0


def test_products_in_float8_stay_near(family_of: FamilyOf):
    """What is multiplied is rounded too, so twice as much is lost."""
    wide, narrow = (transformer_of(family_of(precision=precision)) for precision in ("bfloat16", "float8_products"))
    assert 0 < max(differences(answers(narrow), answers(wide))) < 0.2
    assert memory_of(narrow) < 0.8 * memory_of(wide)  # these few wide numbers are many beside a tiny network


def test_norms_and_tables_stay_wide(family_of: FamilyOf):
    kept = {key for key, weight in transformer_of(family_of(precision="float8")).named_parameters() if weight.dtype == torch.bfloat16}
    assert {key for key in kept if key.endswith("weight") and "norm" not in key} == {"proj_in.weight", "proj_out.weight"}


@pytest.mark.parametrize("version", slow_but(["2.0", "2.5"], "2.5"))
def test_float8_halves_the_layers_of_the_text_encoder_but_not_its_embedding(version: str, family_of: FamilyOf):
    wide, narrow = (LTX2PromptEncoder(family_of(version, precision=precision), device=CPU) for precision in ("bfloat16", "float8"))
    layers, before = (stage._encoder.model.language_model for stage in (narrow, wide))
    assert memory_of(layers.layers) < 0.55 * memory_of(before.layers)
    # Its scale would be rounded with it, from 62 to 64 in the real one; the head shares its weights.
    assert layers.embed_tokens.weight.dtype == layers.embed_tokens.embed_scale.dtype == torch.bfloat16
    (first, *states), (first_before, *states_before) = ([*hidden(stage)] for stage in (narrow, wide))
    assert torch.equal(first, first_before) and max(differences(states, states_before)) < 0.2
    embeds = narrow.run(EncodePrompt("rain", "snow"), NoProgress())
    assert embeds.embeds.dtype == torch.bfloat16 and memory_of(narrow._connectors) == memory_of(wide._connectors)


@torch.inference_mode()
def hidden(stage: LTX2PromptEncoder) -> tuple[Tensor, ...]:
    ids = torch.arange(5, 69)[None]
    return stage._encoder(input_ids=ids, attention_mask=torch.ones_like(ids), output_hidden_states=True).hidden_states


def test_a_lora_is_fused_before_weights_are_narrowed(family_of: FamilyOf):
    wide, narrow = (transformer_of(family_of(precision=precision), fused="distilled") for precision in ("bfloat16", "float8"))
    plain = transformer_of(family_of())
    assert max(differences(answers(narrow), answers(wide))) < 0.1 < min(differences(answers(wide), answers(plain)))


@pytest.mark.parametrize("precision", ["float8", "float8_products"])
def test_a_requests_lora_stays_wide_beside_narrow_weights_and_leaves_no_trace(precision: str, family_of: FamilyOf):
    wide, narrow = (JointNetwork(family_of(precision=each), "transformer", device=CPU) for each in ("bfloat16", precision))
    before = answers(narrow._transformer)
    with wide.loras.apply_unfused([[LoraUse("edges", 1.0)]]), narrow.loras.apply_unfused([[LoraUse("edges", 1.0)]]):
        with_lora, expected = answers(narrow._transformer), answers(wide._transformer)
    near = {"float8": 0.1, "float8_products": 0.2}[precision]
    assert max(differences(with_lora, expected)) < near < min(differences(with_lora, before))
    assert all(torch.equal(now, then) for now, then in zip(answers(narrow._transformer), before, strict=True))


# Attention, offload, compile


def test_a_backend_without_masks_gets_all_attention_but_that_to_prompts(family_of: FamilyOf):
    with pretend_backends() as calls:
        fast = transformer_of(family_of(attention="flash"))
        calls.clear()
        assert differences(answers(fast), answers(transformer_of(family_of(attention="native")))) == [0, 0]
    assert calls == {"flash": 4 * len(fast.transformer_blocks)}


def test_blocks_that_come_and_go_compute_the_same(family_of: FamilyOf):
    plain, offloaded = transformer_of(family_of()), transformer_of(family_of())
    placement.offload_blocks(offloaded, CPU, in_stream=False)
    assert all(torch.equal(one, other) for one, other in zip(answers(offloaded), answers(plain), strict=True))


@pytest.mark.slow
@pytest.mark.usefixtures("uncompiled")
def test_compiled_blocks_are_captured_whole_but_for_the_pass_that_skips_attention(family_of: FamilyOf):
    plain, compiled = (transformer_of(family_of(precision="float32", compile=compiled)) for compiled in (False, True))
    assert all(block._compiled_call_impl is not None for block in compiled.transformer_blocks)
    assert max(differences(answers(compiled, dtype=torch.float32), answers(plain, dtype=torch.float32))) < 1e-6
    assert counters["stats"]["unique_graphs"] == 1 and not counters["graph_break"]
    perturbed = (answers(network, dtype=torch.float32, perturbed=True) for network in (compiled, plain))
    assert max(differences(*perturbed)) < 1e-6 and counters["graph_break"]


@pytest.mark.slow
@pytest.mark.usefixtures("uncompiled")
def test_a_lora_in_compiled_blocks_is_heard_and_gone_again(family_of: FamilyOf):
    network, plain = (JointNetwork(family_of(precision="float32", compile=each), "transformer", device=CPU) for each in (True, False))
    ask = partial(answers, dtype=torch.float32)
    before = ask(network._transformer)
    with network.loras.apply_unfused([[LoraUse("distilled", 0.5)]]), plain.loras.apply_unfused([[LoraUse("distilled", 0.5)]]):
        heard = ask(network._transformer)
        # Compiled blocks merge no LoRA into a weight, and so round differently.
        assert max(differences(heard, ask(plain._transformer))) < 1e-5 < min(differences(heard, before))
    assert max(differences(ask(network._transformer), before)) < 1e-6


# Tiles


@pytest.mark.parametrize("size", [5, 9, 24])
@pytest.mark.parametrize("shared", [1, 2, 4])
def test_spans_cover_the_length_with_equal_tiles_that_share_enough(size: int, shared: int):
    for length in range(1, 60):
        found = tiles.spans(length, size=size, shared=shared)
        assert found[0][0] == 0 and found[-1][1] == length
        assert {end - start for start, end in found} == {min(size, length)}
        assert all(end - start >= shared for (_, end), (start, _) in itertools.pairwise(found))
        assert len(found) == 1 or length > size + (len(found) - 2) * (size - shared)


@pytest.mark.parametrize("shape", [(1, 1, 1), (9, 5, 5), (10, 6, 6), (31, 2, 3), (2, 13, 4), (2, 3, 17)])
def test_tiles_of_what_looks_at_no_neighbour_are_the_whole(shape: tuple[int, int, int]):
    """Any frame or pixel in the wrong place would show."""
    x = torch.randn(1, 2, *shape, generator=torch.Generator().manual_seed(0))
    frames = torch.cat([*run_tiled(partial(map, spread), x, size=TIGHT, given=LATENT_SCALE, made=PIXEL_SCALE)], dim=2)
    torch.testing.assert_close(frames, spread(x), rtol=1e-6, atol=1e-6)
    again = torch.cat([*run_tiled(partial(map, gathered), frames, size=TIGHT, given=PIXEL_SCALE, made=LATENT_SCALE)], dim=2)
    torch.testing.assert_close(again, gathered(frames), rtol=1e-6, atol=1e-6)


def spread(latents: Tensor) -> Tensor:
    """Every latent as its pixels, each with its place in it; the first of time is one frame."""
    pixels = repeat(latents, "b c t h w -> b c (t f) (h y) (w x)", f=8, y=32, x=32)
    return (pixels + torch.arange(8).repeat(latents.shape[2])[:, None, None] / 8)[:, :, 7:]


def gathered(frames: Tensor) -> Tensor:
    """The last pixel of every latent."""
    return frames[:, :, ::8, 31::32, 31::32]


@pytest.mark.parametrize("version", slow_but(["2.0", "2.3"], "2.3"))
def test_a_long_video_is_tiled_in_time_and_space_and_is_the_whole_one_but_near_seams(
    version: str, family_of: FamilyOf, monkeypatch: pytest.MonkeyPatch
):
    """Trap: `enable_tiling` alone leaves time whole, and the memory with it."""
    monkeypatch.setattr(tiles, "FIXED_TILE", TIGHT)
    vae: Any = family_of(version, precision="float32").load("vae")
    seen: list[tuple[int, ...]] = []
    latents = torch.randn(1, 128, 15, 2, 8, generator=torch.Generator().manual_seed(0))
    with torch.inference_mode():
        whole = vae.decode(latents, None, return_dict=False)[0]
        vae.decoder.register_forward_pre_hook(lambda _, given: seen.append(tuple(given[0].shape[2:])))
        tiled = torch.cat([*tiles.decode_tiled(partial(tiles.decode_each, vae), latents, tiling="always")], dim=2)
    assert tiled.shape == whole.shape and seen == [(TIGHT.frames, 2, TIGHT.side)] * 3 * 2
    away = (tiled - whole).abs().mean(dim=(0, 1, 3))  # by frame and column; random weights look further than trained ones do
    assert away[:8, :32].mean() < 0.08 * whole.std() and away.mean() < 0.3 * whole.std()
    nearest = [int((whole - tiled[:, :, [frame]]).abs().mean(dim=(0, 1, 3, 4)).argmin()) for frame in range(0, whole.shape[2], 10)]
    assert nearest == [*range(0, whole.shape[2], 10)], "diffusers' own tiling in time is one frame late from the second tile on"


@pytest.mark.slow
def test_an_encoder_sees_tiles_too(family_of: FamilyOf, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(tiles, "FIXED_TILE", TIGHT)
    vae: Any = family_of(precision="float32").load("vae")
    frames = torch.rand(1, 3, 97, 32, 192, generator=torch.Generator().manual_seed(0)) * 2 - 1
    seen: list[tuple[int, ...]] = []
    with torch.inference_mode():
        whole = vae.encode(frames).latent_dist.mode()
        vae.encoder.register_forward_pre_hook(lambda _, given: seen.append(tuple(given[0].shape[2:])))
        tiled = tiles.encode_tiled(vae, frames, tiling="always")
    assert set(seen) == {(65, 32, 160)} and tiled.shape == whole.shape == (1, 128, 13, 1, 6)
    away = (tiled - whole).abs().mean(dim=(0, 1, 3))
    assert away[:4, :2].mean() < 0.1 * whole.std() and away.mean() < 0.35 * whole.std()


@pytest.mark.parametrize(
    ("tiling", "latents", "tiled"),
    [("auto", 16 * 22 * 40, False), ("auto", 16 * 22 * 40 + 1, True), ("always", 1, True), ("never", 10**9, False)],
)
def test_large_videos_are_tiled_unless_told_otherwise(tiling: str, latents: int, tiled: bool):
    assert tiles.choose_tile(tiling, latents) == (tiles.FIXED_TILE if tiled else tiles.UNTILED)


def test_tiles_that_fit_the_room_need_not_be_square(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(tiles, "FIXED_TILE", TIGHT)
    x = torch.randn(1, 3, 10, 6, 8, generator=torch.Generator().manual_seed(0))
    size = tiles.fit_tile(x, LATENT_SCALE, tiling="auto", budget=NO_BUDGET)
    assert (size.frames, size.side, size.width) == (7, 4, 5)
    torch.testing.assert_close(
        torch.cat([*run_tiled(partial(map, spread), x, size=size, given=LATENT_SCALE, made=PIXEL_SCALE)], dim=2), spread(x)
    )


def test_the_decoder_shows_a_tiled_video_in_full_and_what_clips_share_once(family_of: FamilyOf, monkeypatch: pytest.MonkeyPatch):
    """The first part of the second clip is shorter than what both share."""
    monkeypatch.setattr(tiles, "FIXED_TILE", TileSize(frames=3, side=4, overlap_frames=1, overlap_side=1))
    decoder = LTX2VAEDecoder(family_of(tiling="always", precision="float32"), device=CPU)
    clips = [Latents(torch.randn(1, 128, 7, 2, 2, generator=torch.Generator().manual_seed(seed))) for seed in (0, 1)]
    overlap, shape = 25, VideoShape(num_frames=2 * 49 - 25, height=64, width=64, frame_rate=24.0)
    call = DecodeVideo(tuple(clips), shape, overlap=overlap)
    with torch.inference_mode():
        shown = torch.cat([*decoder.frames(call, NoProgress())], dim=1)
        alone = [torch.cat([*decoder.frames(DecodeVideo((clip,), shape), NoProgress())], dim=1) for clip in clips]
    assert torch.equal(shown, torch.cat([alone[0], alone[1][:, overlap:]], dim=1)) and shown.shape[1] == shape.num_frames
