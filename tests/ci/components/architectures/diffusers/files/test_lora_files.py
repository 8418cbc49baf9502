"""LoRAs as they are downloaded: in any trainer's names and forms, with their settings, and changing while they are served."""

import copy
import json
import os
import shutil
from functools import partial
from pathlib import Path

import pytest
import torch
from diffusers import FluxPipeline, FluxTransformer2DModel
from diffusers.loaders.single_file_utils import convert_wan_transformer_to_diffusers
from peft import LoKrConfig, LoraConfig, inject_adapter_in_model
from safetensors.torch import save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.loras import FLUX_LOADER, make_lora_reader, wan_name
from aiprod_components.calls import LoraUse
from aiprod_components.errors import InvalidRequestError, WeightsChangedError
from aiprod_components.local import run_plan
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.lora.names import guess_noise_ranges, steps_in_name
from aiprod_components.plan import identify
from aiprod_components.stages.stage_loras import StageLoras
from deployments.messages.receipts import applied_loras
from deployments.service.catalogue import list_models
from testbed.models.tiny_diffusers import lively
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.components.architectures.diffusers.schedules import passes_of
from tests.support.parameters import rotate

LAYER, RANK = "blocks.1.attn1.to_q", 4
DOWN, UP = (torch.randn(shape, generator=torch.Generator().manual_seed(1)) for shape in ((RANK, 24), (24, RANK)))
LIGHTNING = "Wan2.2-Lightning_T2V-A14B-4steps-lora_{}_fp16"


@pytest.fixture
def wan(folder_of, tmp_path):
    return make_family("wan", weights=str(folder_of("wan-2.1")), loras=str(tmp_path), precision="float32")


def answer(transformer):
    generator = torch.Generator().manual_seed(0)
    with torch.no_grad():
        return transformer(
            torch.randn(1, 16, 2, 4, 4, generator=generator), torch.tensor([500.0]), torch.randn(1, 3, 32, generator=generator)
        )[0]


def answer_with(family, tensors, *, scale=1.0):
    save_file({key: tensor.detach().contiguous() for key, tensor in tensors.items()}, family.lora_folder / "x.safetensors")
    transformer = family.load("transformer")
    before = answer(transformer)
    with StageLoras(family, LoraFuser(transformer)).apply_unfused([[LoraUse("x", scale)]]):
        made = answer(transformer)
    assert torch.equal(answer(transformer), before) and (made - before).abs().max() > 0.01
    return made


@pytest.mark.parametrize("model", ["wan-2.1-i2v", "wan-vace"])
def test_wan_s_own_names_are_those_that_diffusers_converts(model, folder_of):
    names = make_family("wan", weights=str(folder_of(model))).shapes("transformer")
    own = {wan_name(name): name for name in names}
    assert "blocks.0.cross_attn.o.weight" in own and convert_wan_transformer_to_diffusers(own) == {name: name for name in names}


KEYS = [
    "transformer.blocks.1.attn1.to_q.lora_{letter}.weight",
    "diffusion_model.blocks.1.self_attn.q.lora_{word}.weight",
    "blocks.1.self_attn.q.lora_{letter}.default.weight",
    "pipe.dit.blocks.1.self_attn.q.lora_{letter}.weight",
    "lora_unet_blocks_1_self_attn_q.lora_{word}.weight",
    "lora_unet__blocks_1_self_attn_q.lora_{word}.weight",
    "lycoris_blocks_1_attn1_to_q.lora_{word}.weight",
    "net.blocks.1._orig_mod.self_attn.q.lora_{letter}.style.weight",
]
# Where a file states one alpha for all layers, whatever their names.
ALPHAS = ["lora_adapter_metadata", "lora_alpha", "alpha", "network_alpha", "adapter_config.json"]


@pytest.mark.parametrize(("key", "where"), [*((key, "tensor") for key in KEYS), *rotate(KEYS, ALPHAS)])
def test_every_form_of_names_and_every_source_of_alpha_is_read(key, where, wan, tmp_path):
    tensors = {key.format(letter="A", word="down"): DOWN, key.format(letter="B", word="up"): UP}
    header = {where: json.dumps({"transformer.lora_alpha": 16}) if where == "lora_adapter_metadata" else "16"}
    if where == "tensor":
        tensors[f"{key.partition('.lora_')[0]}.alpha"] = torch.tensor(16.0)
    if where.endswith(".json"):
        (tmp_path / where).write_text(json.dumps({"r": RANK, "lora_alpha": 16}))
    save_file(tensors, tmp_path / "adapter_model.safetensors", header)
    ((layer, pair),) = wan.load_lora(wan.lora("adapter_model").path).factors.items()
    assert layer == LAYER and torch.allclose(pair.delta(), 4 * UP @ DOWN, atol=1e-5)


@pytest.mark.parametrize(
    "config",
    [
        LoraConfig(r=2, lora_alpha=2, target_modules=["to_q", "ffn.net.2"], use_dora=True),
        LoKrConfig(r=1, alpha=1, target_modules=["to_q", "ffn.net.2"], decompose_both=True),
        LoKrConfig(r=99, alpha=99, target_modules=["to_v"]),
    ],
    ids=["DoRA", "LoKr of low rank", "LoKr"],
)
def test_dora_and_lokr_compute_what_peft_does(config, wan):
    torch.manual_seed(0)  # PEFT draws the first weights
    adapted = inject_adapter_in_model(config, wan.load("transformer"))
    own = {key: weight for key, weight in adapted.named_parameters() if "lora_" in key or "lokr_" in key}
    lively(torch.nn.ParameterList(own.values()))
    torch.testing.assert_close(answer_with(wan, own), answer(adapted.eval()), rtol=1e-4, atol=1e-4)


def test_the_lengths_of_ai_toolkit_and_the_alpha_of_fastvideo_count(wan):
    changed, lengths = wan.load("transformer"), torch.linspace(0.5, 2, 24)
    weight = changed.get_submodule(LAYER).weight
    weight.copy_(torch.nn.functional.normalize(weight + 2 * UP @ DOWN, dim=1) * lengths[:, None])
    parts = {"lora_A": DOWN, "lora_B": UP, "magnitude": lengths, "lora_alpha": torch.tensor([8.0]), "lora_rank": torch.tensor([RANK])}
    made = answer_with(wan, {f"{LAYER}.{role}": tensor for role, tensor in parts.items()})
    torch.testing.assert_close(made, answer(changed), rtol=1e-4, atol=1e-4)


def test_lokr_of_whole_matrices_needs_no_alpha(wan):
    tensors = {f"{LAYER}.lokr_w1": DOWN[:, :4].clone(), f"{LAYER}.lokr_w2": UP.reshape(-1, 6)[:6].clone()}
    assert torch.equal(answer_with(wan, tensors | {f"{LAYER}.alpha": torch.tensor(9999999999.0).half()}), answer_with(wan, tensors))


def test_dora_may_give_lengths_to_the_columns_as_lycoris_does(wan):
    changed, lengths = wan.load("transformer"), torch.linspace(0.5, 2, 24)[None]
    weight = changed.get_submodule(LAYER).weight
    weight.copy_((weight + UP @ DOWN) / (weight + UP @ DOWN).norm(dim=0, keepdim=True) * lengths)
    tensors = {f"{LAYER}.lora_down.weight": DOWN, f"{LAYER}.lora_up.weight": UP, f"{LAYER}.dora_scale": lengths}
    torch.testing.assert_close(answer_with(wan, tensors), answer(changed), rtol=1e-4, atol=1e-4)


def test_kohya_s_names_for_flux_are_read_as_diffusers_converts_them(tmp_path):
    """At the published width, the only one that diffusers converts."""
    with torch.device("meta"):
        weights = FluxTransformer2DModel(num_layers=1, num_single_layers=1, guidance_embeds=True).state_dict()
    known = {key.removesuffix(".weight"): tuple(weight.shape) for key, weight in weights.items() if key.endswith(".weight")}
    block = {"attn_qkv": (3, 1), "attn_proj": (1, 1), "mlp_0": (4, 1), "mlp_2": (1, 4), "mod_lin": (6, 1)}
    widths = {f"double_blocks_0_{side}_{name}": shape for side in ("img", "txt") for name, shape in block.items()}
    widths |= {"single_blocks_0_linear1": (7, 1), "single_blocks_0_linear2": (1, 5), "single_blocks_0_modulation_lin": (3, 1)}
    shapes = {name: (3072 * outputs, 3072 * inputs) for name, (outputs, inputs) in widths.items()}
    for name, inputs in (("time", 256), ("guidance", 256), ("vector", 768)):
        shapes |= {f"{name}_in_in_layer": (3072, inputs), f"{name}_in_out_layer": (3072, 3072)}
    tensors, generator = {}, torch.Generator().manual_seed(0)
    for name, (outputs, inputs) in (shapes | {"img_in": (3072, 64), "txt_in": (3072, 4096), "final_layer_linear": (64, 3072)}).items():
        tensors[f"lora_unet_{name}.lora_down.weight"] = torch.randn(1, inputs, generator=generator)
        tensors[f"lora_unet_{name}.lora_up.weight"] = torch.randn(outputs, 1, generator=generator)
    save_file(tensors, file := tmp_path / "x.safetensors")
    reader = make_lora_reader(known, FLUX_LOADER)
    made = {(name, factor): getattr(pair, factor) for name, pair in reader.load(file).factors.items() for factor in ("down", "up")}
    expected = {key.removeprefix("transformer."): tensor for key, tensor in FluxPipeline.lora_state_dict(tensors).items()}
    assert all(layer.name.startswith("lora_unet_") for layer in reader.layout(file).layers.values()) and len(made) == len(expected)
    assert all(torch.equal(tensor, expected[f"{name}.lora_{'AB'[factor == 'up']}.weight"]) for (name, factor), tensor in made.items())


@pytest.mark.parametrize("form", ["LoKr", "DoRA", "both"])
def test_lokr_and_dora_of_a_layer_that_diffusers_splits_change_its_joined_weight(form, folder_of, tmp_path):
    flux = make_family("flux", weights=str(folder_of("flux-dev")), loras=str(tmp_path), precision="float32")
    transformer, draw = flux.load("transformer"), partial(torch.randn, generator=torch.Generator().manual_seed(0))
    layers = [transformer.single_transformer_blocks[0].get_submodule(name) for name in ("attn.to_q", "attn.to_k", "attn.to_v", "proj_mlp")]
    if form == "DoRA":
        parts = {"lora_up.weight": draw(224, 2), "lora_down.weight": draw(2, 32), "alpha": torch.tensor(1.0)}
        change = parts["lora_up.weight"] @ parts["lora_down.weight"] / 2
    else:  # no layer begins where a block of the product does
        parts = {"lokr_w1": draw(4, 4), "lokr_w2": draw(56, 8)}
        change = torch.kron(parts["lokr_w1"], parts["lokr_w2"])
    weight, x = torch.cat([layer.weight for layer in layers]) + change, draw(1, 3, 32)
    if form != "LoKr":
        parts["dora_scale"] = 1 + draw(224, 1).abs()
        weight = weight / weight.norm(dim=1, keepdim=True) * parts["dora_scale"]
    save_file({f"lora_unet_single_blocks_0_linear1.{role}": tensor for role, tensor in parts.items()}, tmp_path / "x.safetensors")
    with StageLoras(flux, LoraFuser(transformer)).apply_unfused([[LoraUse("x", 1.0)]]):
        made = torch.cat([layer(x) for layer in layers], dim=-1)
    torch.testing.assert_close(made, x @ weight.T + torch.cat([layer.bias for layer in layers]), rtol=1e-4, atol=1e-4)
    assert flux.lora("x").skipped == ()


def test_lengths_of_columns_that_span_several_layers_are_skipped_and_said(folder_of, tmp_path):
    layer = "lora_unet_double_blocks_0_img_attn_qkv"
    parts = {"lora_up.weight": torch.ones(96, 2), "lora_down.weight": torch.ones(2, 32), "dora_scale": torch.ones(1, 32)}
    save_file({f"{layer}.{role}": tensor for role, tensor in parts.items()}, tmp_path / "x.safetensors")
    assert make_family("flux", weights=str(folder_of("flux-dev")), loras=str(tmp_path)).lora("x").skipped == (f"{layer}.dora_scale",)


def test_differences_are_added_to_norms_biases_and_tables(wan):
    """The keys are those of lightx2v's LoRAs, and LyCORIS's for norms."""
    keys = {
        "blocks.0.self_attn.norm_q.diff": "blocks.0.attn1.norm_q.weight",
        "blocks.0.norm3.diff": "blocks.0.norm2.weight",
        "blocks.0.norm3.diff_b": "blocks.0.norm2.bias",
        "blocks.1.norm3.w_norm": "blocks.1.norm2.weight",
        "blocks.1.norm3.b_norm": "blocks.1.norm2.bias",
        "blocks.0.ffn.0.diff_b": "blocks.0.ffn.net.0.proj.bias",
        "blocks.1.diff_m": "blocks.1.scale_shift_table",
        "head.diff_m": "scale_shift_table",
        "head.head.diff": "proj_out.weight",
        "patch_embedding.diff": "patch_embedding.weight",
        "patch_embedding.diff_b": "patch_embedding.bias",
    }
    changed = wan.load("transformer")
    before = copy.deepcopy(changed.state_dict())
    lively(torch.nn.ParameterList(map(changed.get_parameter, keys.values())), seed=5)
    tensors = {f"diffusion_model.{key}": (changed.get_parameter(name) - before[name]) / 3 for key, name in keys.items()}
    torch.testing.assert_close(answer_with(wan, tensors, scale=3.0), answer(changed), rtol=1e-4, atol=1e-4)


def test_layers_of_another_version_are_skipped_on_request_and_those_of_another_model_refused(folder_of, tmp_path):
    served = Served(folder_of("wan-2.1"), loras=str(tmp_path))
    for name, other in (("i2v", "blocks.0.cross_attn.k_img"), ("large", "blocks.39.cross_attn.k")):
        pairs = {f"{layer}.lora_{kind}.weight": each.clone() for layer in (LAYER, other) for kind, each in (("A", DOWN), ("B", UP))}
        save_file(pairs, tmp_path / f"{name}.safetensors")
    with pytest.raises(InvalidRequestError, match="allow_partial"):
        served.read(loras=[{"name": "i2v"}])
    (warning,) = served.read(loras=[{"name": "i2v"}], allow_partial=True).warnings
    assert warning.startswith("lora 'i2v' is applied without 1 of its layers, such as blocks.0.cross_attn.k_img")
    with pytest.raises(InvalidRequestError, match=r"it changes blocks\.39\.cross_attn\.k, which this network lacks"):
        served.read(loras=[{"name": "large"}])


@pytest.mark.parametrize(
    ("name", "noise", "steps"),
    [
        (LIGHTNING.format("HIGH"), "high", 4),
        ("wan2.2_i2v_lightx2v_4steps_lora_v1_low_noise", "low", 4),
        ("wan2.2_t2v_A14b_high_noise_lora_rank64_lightx2v_4step_1217", "high", 4),
        ("Wan2.2-T2V-A14B-4steps-lora-rank64-Seko-V1.1/low_noise_model", "low", 4),
        ("lightx2v_T2V_14B_cfg_step_distill_v2_lora_rank64_bf16", "both", 4),
        ("Qwen-Image-Lightning-8steps-V1.1", "both", 8),
        ("fast-LowNoise", "low", None),
        ("animehighnoise", "both", None),
        ("anime_high_v2", "high", None),
        ("slow_noise_grain", "both", None),
        ("low_angle_shot", "both", None),
        ("highway_2000steps", "both", None),
        ("dance_v1.2_step00400", "both", None),
        ("style_epoch_10_step_2000", "both", None),
        ("char-rank-16-steps-3000", "both", None),
        ("4steps/anime", "both", None),
    ],
)
def test_a_name_is_read_by_whole_words(name, noise, steps):
    file = Path(f"/absent/{name}.safetensors")
    assert (guess_noise_ranges(frozenset([file.stem]))[file.stem].noise, steps_in_name(file)) == (noise, steps)


def test_naming_the_four_step_pair_gives_four_passes_each_through_its_own_transformer(folder_of, tmp_path):
    served, names = Served(folder_of("wan-2.2-a14b"), loras=str(tmp_path)), [LIGHTNING.format(noise) for noise in ("HIGH", "LOW")]
    for seed, name in enumerate(names):
        write_lora(tmp_path / f"{name}.safetensors", served.family, seed=seed)
    pair = [{"name": name} for name in names]
    assert served.call().work(served.family.grid).network_calls == 80
    assert passes_of(served, loras=pair) == [[1000, 938], [833, 625]]
    assert served.call(loras=pair, guidance_scale=3).num_inference_steps == 40
    assert served.call(loras=pair, negative_prompt="blur").passes == served.call(loras=pair, num_inference_steps=30).passes == 2
    assert [(lora["transformer"], lora["settings"]["num_inference_steps"]) for lora in list_models(served.reader)["data"][0]["loras"]] == [
        ("high", 4),
        ("low", 4),
    ]
    only_high = {"sigmas": [1, 0.9, 0]}
    assert served.make(loras=pair, **only_high) == served.make(loras=pair[:1], **only_high) != served.make(loras=pair[1:], **only_high)


def test_the_file_beside_a_lora_names_its_transformer_and_settings_which_a_request_overrides(folder_of, tmp_path):
    served, loras = Served(folder_of("wan-2.2-a14b"), loras=str(tmp_path)), [{"name": "x_HIGH"}]
    write_lora(tmp_path / "x_HIGH.safetensors", served.family)
    (beside := tmp_path / "x_HIGH.json").write_text(json.dumps({"transformer": "low", "sigmas": [1, 0.5, 0], "guidance_scale": 1}))
    assert served.family.lora("x_HIGH").noise == "low"
    call, own = served.call(loras=loras), served.call(loras=loras, num_inference_steps=7)
    assert (call.schedule.sigmas, call.passes, own.schedule.sigmas, own.num_inference_steps) == ((1, 0.5, 0), 1, None, 7)
    for setting in ({"guidance_scale": float("nan")}, {"sampler": "Euler a"}, {"sigmas": [1000, 750]}):
        beside.write_text(json.dumps(setting))
        assert "its JSON file" in served.family.loras["x_HIGH"].fault and json.dumps(list_models(served.reader), allow_nan=False)
    beside.write_text(json.dumps({"transformer": "first"}))
    assert served.family.loras["x_HIGH"].fault == "its transformer is first; write one of high, low, both"


def test_receipts_say_where_the_halves_of_a_pair_act_and_warnings_what_is_guessed(folder_of, tmp_path):
    served = Served(folder_of("wan-2.2-a14b"), loras=str(tmp_path), split=True)
    for name in ("film_hn", "film_ln", "dance_t1", "dance_t2"):
        write_lora(tmp_path / f"{name}.safetensors", served.family)
    save_file({f"transformer_2.{LAYER}.lora_A": DOWN, f"transformer_2.{LAYER}.lora_B": UP}, tmp_path / "late.safetensors")

    def ask(*names):
        return served.read(loras=[{"name": name} for name in names])

    asked = ask("film_hn", "film_ln", "late")
    acting = [(step.call.stage, lora["name"], lora.get("transformer")) for step in asked.plan.steps for lora in applied_loras(step.call)]
    assert acting == [("denoiser", "film_hn", "high"), ("denoiser_2", "film_ln", "low"), ("denoiser_2", "late", "low")]
    assert asked.warnings == () and "other half of 'film_ln'" in ask("film_hn").warnings[0]
    assert "'dance_t1' and 'dance_t2' look like a pair" in ask("dance_t1", "dance_t2").warnings[0]
    for name, noise in (("dance_t1", "high"), ("dance_t2", "both")):
        (tmp_path / f"{name}.json").write_text(json.dumps({"transformer": noise}))
    assert ask("dance_t1", "dance_t2").warnings == ()


def test_what_is_made_of_a_name_is_said(folder_of, tmp_path):
    served = Served(folder_of("wan-2.2-a14b"), loras=str(tmp_path))
    for name, steps, said in (
        ("texas_2_step", 40, "set nothing"),
        ("lightning_4steps", 4, "gets num_inference_steps 4, guidance_scale 1"),
        ("film_high_v2", 40, "only the transformer for high noise"),
    ):
        write_lora(tmp_path / f"{name}.safetensors", served.family)
        asked = served.read(loras=[{"name": name}])
        assert asked.request.num_inference_steps == steps and said in asked.warnings[0]


def test_a_file_that_comes_or_is_replaced_is_served_by_its_content(folder_of, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "model", copy_function=os.link)
    served, asked = Served(folder), {"loras": [{"name": "x"}], "num_inference_steps": 1, "guidance_scale": 1}
    fingerprint, made, plans = served.family.fingerprint, [], []
    for seed in (0, 1, 0):
        write_lora(folder / "loras/x.safetensors", served.family, seed=seed)
        plans.append(served.read(**asked).plan)
        made.append(served.make(**asked))
    identities = [identify(plan, fingerprint=fingerprint)["draft"] for plan in plans]
    assert made[0] == made[2] != made[1] and identities[0] == identities[2] != identities[1]
    later = Served(folder)
    assert later.family.fingerprint == fingerprint
    with pytest.raises(WeightsChangedError, match="lora x was replaced"):
        run_plan(plans[1], stages=later.stages)


def test_a_partner_that_comes_later_counts_at_once_and_only_the_high_one_changes_the_first_pool(folder_of, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.2-a14b"), tmp_path / "model", copy_function=os.link)
    served = Served(folder, split=True)

    def first_step(*names):
        return identify(served.read(loras=[{"name": name} for name in names]).plan, fingerprint="")["draft_high"]

    write_lora(folder / "loras/orbit_high_camera.safetensors", served.family, seed=0)
    alone = first_step("orbit_high_camera")
    write_lora(folder / "loras/orbit_low_camera.safetensors", served.family, seed=1)
    assert served.family.lora("orbit_high_camera").noise == "high"
    assert alone != first_step("orbit_high_camera") == first_step("orbit_high_camera", "orbit_low_camera") != first_step()
