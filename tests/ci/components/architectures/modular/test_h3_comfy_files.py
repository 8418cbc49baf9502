"""The files that ComfyUI's templates name replace H3's parts, and stay as small in memory."""

import shutil

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.modular.networks import load_networks, load_transformer
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CheckpointError, ConfigError, InvalidRequestError
from aiprod_components.families.weight_sizes import resident_bytes
from aiprod_components.stages.prepared_sampling import count_token_bytes
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance
from tests.support.components.architectures.modular import comfy_files as comfy
from tests.support.components.architectures.modular.original import BODY
from tests.support.components.architectures.modular.stage_results import latents_of, run
from tests.support.hub import running_hub
from tests.support.pretend_offloading import offloading_on_the_cpu
from tests.support.single_files import write_int8, write_nvfp4, write_scaled

ROUNDING = 1e-5  # of float32
INT8 = 2 / 127
PICTURE = sent(pattern(64))
WORKFLOWS = {"fl2va": ("transformer", {}), "ref2va": ("transformer_ref", {"reference_images": [PICTURE]})}
slow = pytest.mark.slow


def saved(file, weights):
    save_file(weights, file)
    return str(file)


def embeddings_of(served, **fields):
    return run(served, "text_encoder", given=served, **fields).open(CPU)[1]["prompt_embeds"]


@pytest.fixture(scope="module")
def files(h3, tmp_path_factory):
    """The args that name quantized files, and those that name the same weights in float32."""
    folder = tmp_path_factory.mktemp("comfy")
    pairs = {
        "transformer": write_int8(folder / "transformer", comfy.pruned_weights(h3 / "transformer"), comfy.is_in_int8),
        "text_encoder": write_nvfp4(folder / "text_encoder", comfy.encoder_weights(h3 / "text_encoder")),
        "vae": write_int8(folder / "vae", comfy.vae_weights(h3 / "vae"), comfy.is_in_int8),
    }
    return [{part: pair[at] for part, pair in pairs.items()} for at in range(2)]


@pytest.mark.parametrize("workflow", ["fl2va", pytest.param("ref2va", marks=slow)])
def test_a_pruned_transformer_samples_as_the_whole_one(workflow, h3, served, tmp_path):
    part, fields = WORKFLOWS[workflow]
    pruned = Served(h3, workflow=workflow, transformer=saved(tmp_path / "pruned.safetensors", comfy.pruned_weights(h3 / part)))
    assert distance(*(latents_of(each, given=served(workflow), **fields) for each in (pruned, served(workflow)))) < ROUNDING


@slow
@pytest.mark.parametrize("weights", [comfy.transformer_weights, comfy.pruned_weights])
@pytest.mark.parametrize("workflow", WORKFLOWS)
def test_a_transformer_in_int8_stays_small_and_near(workflow, weights, h3, served, tmp_path):
    part, fields = WORKFLOWS[workflow]
    plain = served(workflow)
    narrow, wide = (Served(h3, workflow=workflow, transformer=file) for file in write_int8(tmp_path, weights(h3 / part)))
    exact, made, meant = (latents_of(each, given=plain, **fields) for each in (plain, narrow, wide))
    assert distance(made, meant) < ROUNDING < distance(made, exact) < INT8
    assert resident_bytes(narrow.family, "denoiser") < 0.6 * resident_bytes(plain.family, "denoiser")


def write_turbo_loras(folder):
    """Write a LoRA as its makers publish it for diffusers, and for ComfyUI: there q, k and v are one layer of three times the rank."""
    generator = torch.Generator().manual_seed(0)
    shapes = {"attn.to_q": (64, 32), "attn.to_k": (64, 32), "attn.to_v": (64, 32), "ff.net.0.proj": (128, 32)}
    ups = {layer: torch.randn(rows, 4, generator=generator) for layer, (rows, _) in shapes.items()}
    downs = {layer: torch.randn(4, columns, generator=generator) for layer, (_, columns) in shapes.items()}
    own = {f"transformer_blocks.1.{layer}.lora_A.default.weight": each for layer, each in downs.items()}
    own |= {f"transformer_blocks.1.{layer}.lora_B.default.weight": each for layer, each in ups.items()}
    save_file(own, folder / "own.safetensors", {"alpha": "0.25"})
    joined = {
        "attn.qkv_proj.lora_A.weight": torch.cat(list(downs.values())[:3]),
        "attn.qkv_proj.lora_B.weight": torch.block_diag(*list(ups.values())[:3]),
        "attn.qkv_proj.alpha": torch.tensor(0.75),
        "mlp.fc1.lora_A.weight": downs["ff.net.0.proj"],
        "mlp.fc1.lora_B.weight": ups["ff.net.0.proj"].roll(64, 0),
        "mlp.fc1.alpha": torch.tensor(0.25),
    }
    save_file({f"diffusion_model.blocks.1.{key}": each for key, each in joined.items()}, folder / "comfy.safetensors", {"alpha": "0.25"})


@pytest.mark.parametrize("args", [{}, pytest.param({"offload": "group"}, marks=slow)], ids=str)
def test_a_turbo_lora_applies_beside_pruned_int8(args, h3, served, files, tmp_path):
    write_turbo_loras(tmp_path)
    with offloading_on_the_cpu():
        narrow, wide = (Served(h3, loras=str(tmp_path), transformer=each["transformer"], **args) for each in files)
        made = latents_of(narrow, given=served(), loras=[{"name": "comfy"}])
        meant = latents_of(wide, given=served(), loras=[{"name": "own"}])
        assert distance(made, meant) < ROUNDING < distance(made, latents_of(narrow, given=served())) / 100


@slow
def test_a_lora_of_modulations_must_be_of_the_pruned_ones(h3, served, files, tmp_path):
    for name, inputs in (("whole", 16), ("pruned", comfy.RANK)):
        factors = {"lora_A": torch.ones(2, inputs), "lora_B": torch.ones(18 * 32, 2)}
        tensors = {f"blocks.0.adaln_proj.linear.{role}.weight": each for role, each in factors.items()}
        save_file(tensors, tmp_path / f"{name}.safetensors")
    pruned = Served(h3, loras=str(tmp_path), transformer=files[0]["transformer"])
    assert distance(latents_of(pruned, given=served(), loras=[{"name": "pruned"}]), latents_of(pruned, given=served())) > 100 * ROUNDING
    with pytest.raises(InvalidRequestError, match="unpruned"):
        pruned.read(**BODY, loras=[{"name": "whole"}])


@slow
@pytest.mark.parametrize("precision", ["bfloat16", "float8", "float8_products"])
def test_pruned_modulations_stay_in_float32(precision, h3, served, files):
    narrow, wide = (Served(h3, transformer=files[1]["transformer"], precision=each) for each in (precision, "float32"))
    assert distance(*(latents_of(each, given=served()) for each in (narrow, wide))) < 2**-4  # the rounding of float8
    weights = load_transformer(narrow.family, "transformer", device=CPU).model.state_dict()
    assert {each.dtype for key, each in weights.items() if ".linear." in key or "table" in key} == {torch.float32}


@pytest.mark.parametrize("precision", ["float32", pytest.param("bfloat16", marks=slow), pytest.param("float8", marks=slow)])
def test_a_text_encoder_of_50_layers_gives_the_embeddings_of_the_whole_one(precision, h3, tmp_path):
    file = saved(tmp_path / "qwen.safetensors", comfy.encoder_weights(h3 / "text_encoder"))
    both = [Served(h3, precision=precision, **args) for args in ({"text_encoder": file}, {})]
    assert torch.equal(*(embeddings_of(each, input_reference=PICTURE) for each in both))


@slow
def test_a_whole_text_encoder_in_one_file_loses_its_unread_layers(h3, served):
    whole = Served(h3, text_encoder=str(h3 / "text_encoder/model.safetensors"))
    assert torch.equal(embeddings_of(whole), embeddings_of(served()))
    assert resident_bytes(whole.family, "text_encoder") < resident_bytes(served().family, "text_encoder")


@pytest.mark.parametrize(
    ("write", "args"),
    [(write_nvfp4, {}), pytest.param(write_nvfp4, {"offload": "group"}, marks=slow), pytest.param(write_int8, {}, marks=slow)],
)
def test_a_quantized_text_encoder_computes_as_the_weights_that_it_stands_for(write, args, h3, tmp_path):
    narrow, wide = write(tmp_path, comfy.encoder_weights(h3 / "text_encoder"))
    with offloading_on_the_cpu():
        assert distance(*(embeddings_of(Served(h3, text_encoder=file, **args)) for file in (narrow, wide))) < ROUNDING


def test_the_vae_of_comfyui_has_the_weights_of_the_folder(h3, served, tmp_path):
    family = Served(h3, vae=saved(tmp_path / "vae.safetensors", comfy.vae_weights(h3 / "vae"))).family
    torch.testing.assert_close(family.load("vae").state_dict(), served().family.load("vae").state_dict(), rtol=0, atol=0)


def test_a_vae_in_int8_decodes_as_the_weights_that_it_stands_for(h3, files):
    latents = torch.randn(1, 24, 2, 2, 2, generator=torch.Generator().manual_seed(0))
    vaes = [Served(h3, vae=each["vae"]).family.load("vae", conversion=Conversion()) for each in files]
    assert vaes[0].decoder.transformer_blocks[0].attn.to_k.weight.dtype == torch.int8
    assert distance(*(vae.decoder(latents) for vae in vaes)) < ROUNDING


def test_an_audio_vae_with_folded_norms_makes_the_same_audio(h3, served, tmp_path):
    folded = Served(h3, audio_vae=saved(tmp_path / "audio.safetensors", comfy.audio_vae_weights(h3 / "audio_vae")))
    latents = torch.randn(1, 32, 3, generator=torch.Generator().manual_seed(0))
    assert distance(*(each.family.load("audio_vae").decode(latents).sample for each in (folded, served()))) < ROUNDING


@pytest.mark.parametrize("precision", ["bfloat16", pytest.param("float8", marks=slow)])
def test_the_counted_sizes_are_those_in_memory(precision, h3, files):
    family = Served(h3, precision=precision, **files[0]).family
    loaded = {stage: load_networks(family, stage, device=CPU).popitem()[1] for stage in ("text_encoder", "vae_decoder")}
    loaded["denoiser"] = load_transformer(family, "transformer", device=CPU).model
    for stage, network in loaded.items():
        assert resident_bytes(family, stage) == sum(each.nbytes for each in network.state_dict().values()), stage


@slow
def test_all_files_together_make_a_video_and_rehearse(h3, files, tmp_path):
    audio = saved(tmp_path / "audio.safetensors", comfy.audio_vae_weights(h3 / "audio_vae"))
    for part in h3.iterdir():  # a folder that has no weights at all
        for file in part.glob("*") if part.is_dir() else [part]:
            if file.suffix != ".safetensors":
                (copy := tmp_path / "h3" / file.relative_to(h3)).parent.mkdir(parents=True, exist_ok=True)
                copy.write_bytes(file.read_bytes())
    served = Served(tmp_path / "h3", precision="bfloat16", audio_vae=audio, **files[0])
    body = BODY | {"input_reference": PICTURE}
    assert served.make(**body) == Served(h3, precision="bfloat16", audio_vae=audio, **files[0]).make(**body)
    rehearsed = Rehearsal(served.family, served.read(**body).plan).stages
    for stage in ("text_encoder", "denoiser", "vae_decoder"):
        assert rehearsed[stage].weight_bytes == pytest.approx(resident_bytes(served.family, stage), rel=0.02), stage


@slow
def test_files_on_the_hub_are_counted_by_their_headers_and_replace_all_weights(h3, files, tmp_path, monkeypatch):
    here = files[0] | {"audio_vae": saved(tmp_path / "audio.safetensors", comfy.audio_vae_weights(h3 / "audio_vae"))}
    (tmp_path / "files").mkdir()
    for part, file in here.items():
        shutil.copy(file, tmp_path / f"files/{part}.safetensors")
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("some/h3", h3)
        hub.publish("some/files", tmp_path / "files")
        named = Served("some/h3", **{part: f"some/files/{part}.safetensors" for part in here}).family
        for part in files[0]:
            assert named.quantized_bytes(part) == Served(h3, **here).family.quantized_bytes(part) > 0
        assert not any(file.endswith(".safetensors") for file in hub.sent)
        named.pull()
        assert {file for file in hub.sent if file.endswith(".safetensors")} == {f"{part}.safetensors" for part in here}


@slow
@pytest.mark.parametrize("precision", ["bfloat16", "float8"])
def test_a_pruned_transformer_in_scaled_float8_is_near(precision, h3, served, tmp_path):
    file = write_scaled(tmp_path / "fp8.safetensors", comfy.pruned_weights(h3 / "transformer"), scale="weight_scale")
    narrow = Served(h3, transformer=file, precision=precision)
    assert distance(latents_of(narrow, given=served()), latents_of(served(), given=served())) < 2**-4  # the rounding of float8


@slow
def test_a_transformer_in_nvfp4_plans_as_much_memory_for_a_token(h3, tmp_path):
    families = [
        Served(h3, transformer=file, precision="bfloat16").family
        for file in write_nvfp4(tmp_path, comfy.pruned_weights(h3 / "transformer"))
    ]
    narrow, wide = (each.load("transformer", conversion=Conversion()).transformer_blocks[0].ff for each in families)
    assert narrow.net[0].proj.weight.dtype == torch.uint8 and count_token_bytes([narrow]) == count_token_bytes([wide])


@slow
def test_a_second_start_finds_the_same_weights_in_the_start_cache(h3, files, tmp_path, monkeypatch):
    family = Served(h3, **files[0]).family
    expected = {part: family.load(part, conversion=Conversion()).state_dict() for part in files[0]}
    monkeypatch.setenv("AIPROD_START_CACHE", str(tmp_path))
    monkeypatch.setenv("AIPROD_START_CACHE_GB", "1")
    monkeypatch.setattr("aiprod_components.start_cache.FREE_FRACTION", 0)
    monkeypatch.setattr("aiprod_components.architectures.hf.weights.conversion.MIN_CACHED_BYTES", 1)
    for part in [*expected, *expected]:
        torch.testing.assert_close(family.load(part, conversion=Conversion()).state_dict(), expected[part], rtol=0, atol=0)
    assert len(list(tmp_path.glob("*.entry"))) == len(expected)


def test_rows_that_alternate_head_by_head_are_read_by_their_option(h3, tmp_path):
    stacked = comfy.transformer_weights(h3 / "transformer")
    by_head = {key: each.view(3, 2, 32, 32).transpose(0, 1).reshape(192, 32) if "qkv" in key else each for key, each in stacked.items()}
    files = [write_int8(tmp_path / name, weights, comfy.is_in_int8)[0] for name, weights in (("a", stacked), ("b", by_head))]
    expected = Served(h3, transformer=files[0]).family
    stated, unstated = (Served(h3, transformer=files[1], qkv_layout=layout).family for layout in ("interleaved", "stacked"))
    loaded = [each.load("transformer", conversion=Conversion()).state_dict() for each in (stated, expected)]
    torch.testing.assert_close(*loaded, rtol=0, atol=0)
    assert stated.origin_of("transformer") != unstated.origin_of("transformer")


@pytest.mark.parametrize("name", ["minimax_h3_ref2va_pruned_bf16", "fasth3_omniref_8step"])
def test_a_file_that_is_named_for_the_other_workflow_needs_that_option(name, h3, tmp_path):
    file = saved(tmp_path / f"{name}.safetensors", comfy.transformer_weights(h3 / "transformer_ref"))
    with pytest.raises(ConfigError, match="add workflow: ref2va"):
        Served(h3, transformer=file)
    assert Served(h3, transformer=file, workflow="ref2va").family.single_file("transformer_ref") == file


@slow
@pytest.mark.parametrize(
    ("part", "changes", "value"),
    [
        ("transformer", {"adaln_t_table": torch.zeros(1025, 4)}, "adaln_proj.linear.weight as 576x8|norm_out.linear.weight as 64x8"),
        ("transformer", {"adaln_t_table": torch.zeros(8)}, "time_embedder.table"),
        ("text_encoder", {"model.layers.49.mlp.up_proj.weight": None}, "layers.49.mlp.up_proj.weight"),
        ("vae", {"latents_std": torch.ones(24)}, "latents_std"),
        ("vae", {"decoder.transformer_blocks.0.attn.to_qkv.bias": torch.ones(5)}, "to_qkv.bias"),
    ],
)
def test_a_file_that_does_not_fit_is_refused(part, changes, value, h3, files, tmp_path):
    weights = {key: each for key, each in (load_file(files[1][part]) | changes).items() if each is not None}
    with pytest.raises(CheckpointError, match=value):
        Served(h3, **{part: saved(tmp_path / "file.safetensors", weights)}).family.load(part)


def test_gguf_is_refused(h3, tmp_path):
    with pytest.raises(CheckpointError, match="GGUF"):
        Served(h3, transformer=str(tmp_path / "h3.gguf"))
