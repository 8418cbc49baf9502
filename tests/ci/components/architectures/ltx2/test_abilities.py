"""Previews, twice as many frames, guidance against one direction of attention, and networks from single files."""

import re
from dataclasses import replace
from functools import reduce

import pytest
import torch
from diffusers import LTX2LatentUpsamplerModel
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf import preview
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.ltx2.latents import Normalization
from aiprod_components.architectures.ltx2.network import JointNetwork
from aiprod_components.calls import LoraUse
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.local import LocalStages
from testbed.models.tiny_ltx2 import make_lora
from tests.support.components.architectures.ltx2.counting import Counting
from tests.support.components.architectures.ltx2.passes import answers
from tests.support.single_files import is_large, write_gguf, write_int8, write_scaled
from tests.support.small_videos import CPU, plan_small_video, run_steps

# diffusers' names -> LTX-2's own, as its conversion script has them.
OWN = {
    "proj_in": "patchify_proj",
    "time_embed.": "adaln_single.",
    "prompt_adaln.": "prompt_adaln_single.",
    "av_cross_attn_video_scale_shift": "av_ca_video_scale_shift_adaln_single",
    "av_cross_attn_video_a2v_gate": "av_ca_a2v_gate_adaln_single",
    "av_cross_attn_audio_scale_shift": "av_ca_audio_scale_shift_adaln_single",
    "av_cross_attn_audio_v2a_gate": "av_ca_v2a_gate_adaln_single",
    "video_a2v_cross_attn_scale_shift_table": "scale_shift_table_a2v_ca_video",
    "audio_a2v_cross_attn_scale_shift_table": "scale_shift_table_a2v_ca_audio",
    "norm_q": "q_norm",
    "norm_k": "k_norm",
}


def family_of(folder, **args):
    return make_family("ltx2", weights=str(folder), precision="float32", **args)


@pytest.mark.slow
def test_a_step_has_a_preview_which_ends_as_the_colours_of_the_result(folder_of, monkeypatch):
    monkeypatch.setattr(preview, "MIN_EXPLAINED_VARIANCE", float("-inf"))  # the latents of random weights are no colours
    monkeypatch.setattr("aiprod_components.architectures.ltx2.denoiser.fit_colour_map", preview.fit_colour_map)
    here = Counting(family_of(folder_of("2.3")))
    first = here.start(steps=2)
    (second,) = here.step(first)
    (last,) = here.step(second)
    early, late = here.stage.preview(first, second), here.stage.preview(second, last)
    colours = preview.fit_colour_map(here.family.load("vae"), side=256)
    assert early.shape == (2, 2, 2, 3) and torch.equal(late, colours.frames(here.stage.finish(last).video))


def test_twice_as_many_frames_are_those_of_the_temporal_upsampler(folder_of):
    family = family_of(folder_of("2.5"))
    made = run_steps(plan_small_video(family, pipeline="ti2vid_one_stage", double_frame_rate=True), LocalStages(family, device=CPU))
    network, scale = (
        LTX2LatentUpsamplerModel.from_pretrained(folder_of("2.5") / "temporal_latent_upsampler"),
        Normalization.of_video(family, device=CPU),
    )
    with torch.no_grad():
        torch.testing.assert_close(made["twice_as_many"].video, scale.normalize(network(scale.denormalize(made["draft"].video))))
    assert (made["video"].shape.num_frames, made["video"].shape.frame_rate) == (17, 48.0)
    with pytest.raises(InvalidRequestError, match="double_frame_rate needs weights that ltx2 has not"):
        plan_small_video(family_of(folder_of("2.3")), pipeline="ti2vid_one_stage", double_frame_rate=True)


def test_guidance_may_skip_one_direction_of_attention(folder_of):
    here, called = Counting(family_of(folder_of("2.3"))), []
    for name in ("audio_to_video_attn", "video_to_audio_attn"):
        getattr(here.transformer.transformer_blocks[0], name).register_forward_hook(lambda *_, name=name: called.append(name))
    for direction, kept in (("both", []), ("sound_to_pictures", ["video_to_audio_attn"]), ("pictures_to_sound", ["audio_to_video_attn"])):
        called.clear()
        here.step(here.start(modality_direction=direction, modality_guidance_scale=3, guidance_scale=3, skip_guidance={"scale": 0}))
        assert called == ["audio_to_video_attn", "video_to_audio_attn", *kept]


def write_own_names(folder, write, file):
    weights = load_file(folder / "transformer/diffusion_pytorch_model.safetensors")
    return write(file, {"model.diffusion_model." + own_name(key, OWN): weight for key, weight in weights.items()})


def own_name(key, names):
    return reduce(lambda name, pair: name.replace(*pair), names.items(), key)


def test_scaled_float8_loses_nothing_but_what_its_rounding_does(folder_of, tmp_path):
    family = family_of(folder_of("2.3"), transformer=write_own_names(folder_of("2.3"), write_scaled, tmp_path / "fp8.safetensors"))
    expected = load_file(folder_of("2.3") / "transformer/diffusion_pytorch_model.safetensors")
    for key in [key for key, weight in expected.items() if is_large(key, weight)]:
        scale = expected[key].abs().max() / 448
        expected[key] = (expected[key] / scale).to(torch.float8_e4m3fn).float() * scale
    torch.testing.assert_close(dict(family.load("transformer").state_dict()), expected, rtol=0, atol=0)


def test_a_vae_in_the_original_names_is_the_folder_s(copy_of, tmp_path):
    folder, tensors = copy_of("2.3"), {}
    file = folder / "vae/diffusion_pytorch_model.safetensors"
    expected = {key: tensor.clone() for key, tensor in load_file(file).items()}
    names = {"encoder.mid_block": "encoder.down_blocks.8", "decoder.mid_block": "decoder.up_blocks.0", "resnets": "res_blocks"}
    names |= {"latents_mean": "per_channel_statistics.mean-of-means", "latents_std": "per_channel_statistics.std-of-means"}
    for key, tensor in expected.items():
        name = re.sub(r"down_blocks\.(\d)(\.downsamplers\.0)?", lambda at: f"down_blocks.{2 * int(at[1]) + bool(at[2])}", key)
        name = re.sub(r"up_blocks\.(\d)(\.upsamplers\.0)?", lambda at: f"up_blocks.{2 * int(at[1]) + 2 - bool(at[2])}", name)
        tensors[own_name(name, names)] = tensor
    save_file(tensors, tmp_path / "vae.safetensors")
    file.unlink()
    family = family_of(folder, vae=str(tmp_path / "vae.safetensors"))
    torch.testing.assert_close(dict(family.load("vae").state_dict()), expected, rtol=0, atol=0)
    assert torch.equal(family.statistics("vae")[1], expected["latents_std"])


# Float8 has three bits of mantissa, which moves weights by 2.6 %. This random network makes 6.9 % of that in a pass, and as much of
# Gaussian noise of that size on its weights.
@pytest.mark.parametrize(("write", "name", "near"), [(write_gguf, "q8.gguf", 0.02), (write_scaled, "fp8.safetensors", 0.1)])
def test_a_narrow_file_in_the_original_names_is_near_the_folder_also_with_a_lora(write, name, near, folder_of, tmp_path):
    make_lora(tmp_path / "loras/distilled.safetensors", folder_of("2.3"))
    full = family_of(folder_of("2.3"), loras=str(tmp_path / "loras"))
    narrow = replace(full, options=full.options.changed(transformer=write_own_names(folder_of("2.3"), write, tmp_path / name)))
    one, other = (JointNetwork(family, "transformer", device=CPU) for family in (narrow, full))
    for loras in ([], [LoraUse("distilled", 1.0)]):
        with one.loras.apply_unfused([loras]), other.loras.apply_unfused([loras]):
            made, expected = (answers(each._transformer, dtype=torch.float32)[0] for each in (one, other))
        assert 0 < (made - expected).norm() / expected.norm() < near


@pytest.mark.slow
def test_the_transformer_of_2_5_is_read_in_int8_under_its_own_names(folder_of, tmp_path):
    families = [family_of(folder_of("2.5"), transformer=file) for file in write_own_names(folder_of("2.5"), write_int8, tmp_path)]
    narrow, wide = (JointNetwork(family, "transformer", device=CPU)._transformer for family in families)
    made, expected = (answers(each, dtype=torch.float32)[0] for each in (narrow, wide))
    assert narrow.transformer_blocks[0].ff.net[2].weight.dtype == torch.int8
    assert (made - expected).norm() / expected.norm() < 1e-5


def test_a_vae_with_the_diffusion_decoder_is_refused_with_the_file_to_name(folder_of, tmp_path):
    save_file({"decoder.conv_in_x_t.weight": torch.ones(2, 2)}, file := tmp_path / "vae.safetensors")
    with pytest.raises(CheckpointError, match="vae-conv"):
        family_of(folder_of("2.5"), vae=str(file)).load("vae")


@pytest.mark.parametrize("reference", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_refiner_in_int8_stays_so_beside_its_distilled_lora(reference, folder_of, tmp_path):
    def write(folder, weights):
        connector = "model.diffusion_model.video_embeddings_connector.transformer_1d_blocks.0.attn1.to_q.weight"
        return write_int8(folder, weights | {connector: torch.ones(64, 64)})

    folder = folder_of("2.3")
    make_lora(tmp_path / "loras/distilled.safetensors", folder)
    files = write_own_names(folder, write, tmp_path)
    families = [family_of(folder, loras=str(tmp_path / "loras"), transformer=file, reference=reference) for file in files]
    narrow, wide = (JointNetwork(family, "transformer", device=CPU, fused="distilled") for family in families)
    with narrow.loras.apply_unfused([narrow._always]):
        made, expected = (answers(each._transformer, dtype=torch.float32)[0] for each in (narrow, wide))
    assert (made - expected).norm() / expected.norm() < 1e-4  # a fused LoRA rounds float32 in other places
    assert sum(each.nbytes for each in narrow._transformer.state_dict().values()) == families[0].quantized_bytes("transformer")


@pytest.mark.parametrize("version", ["2.5", pytest.param("2.3", marks=pytest.mark.slow)])
def test_gemma_is_read_in_int8_under_the_names_of_comfyui(version, folder_of, tmp_path):
    whole = family_of(folder_of(version)).load("text_encoder")
    weights = whole.model.language_model.state_dict(prefix="model.")
    projectors = (f"{each}_projector.embedding_projection.weight" for each in ("audio", "multi_modal"))
    others = ("text_embedding_projection.video_aggregate_embed.weight", "vision_model.patch_dense.weight", *projectors)
    weights |= {key: torch.ones(4, 16) for key in others}
    weights |= {key: torch.zeros(9, dtype=torch.uint8) for key in ("tokenizer_json", "hf_asset__tokenizer_config.json")}
    file, wide = write_int8(tmp_path, weights)
    whole.model.language_model.load_state_dict({key.removeprefix("model."): each for key, each in load_file(wide).items()}, strict=False)
    narrow = family_of(folder_of(version), text_encoder=file).load("text_encoder", conversion=Conversion())
    assert narrow.model.language_model.layers[0].mlp.up_proj.weight.dtype == torch.int8
    torch.testing.assert_close(*(each(torch.arange(9)[None], output_hidden_states=True).hidden_states for each in (narrow, whole)))
