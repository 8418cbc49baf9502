"""Wans that are trained for VSA or SLA compute with it, beside every feature; without its layers, or with `sparsity: 0`, they are dense."""

import json
import math
import shutil

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod.capacity.rehearsal.meter import Meter
from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.loras import wan_name
from aiprod_components.architectures.diffusers.network import Transformers
from aiprod_components.architectures.hf.placement import offload_blocks
from aiprod_components.errors import CheckpointError, ConfigError, InvalidRequestError
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.kernels.block_attention import attend_blocks
from testbed.models import tiny_diffusers as models
from testbed.models.sparse_wans import SPARSE
from testbed.models.true_sizes import write_true_model
from tests.support.commands import aiprod
from tests.support.compiling import captured_only
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.masked_attention import masked_wan
from tests.support.components.architectures.diffusers.ranks import ROUNDING, on_ranks
from tests.support.parameters import slow_but
from tests.support.single_files import write_gguf

METHODS = ("wan-vsa", "wan-sla")
WEIGHTS = "transformer/diffusion_pytorch_model.safetensors"
SHAPE = {"size": "144x112", "num_frames": 9}  # 3 x 7 x 9 tokens: six tiles, or three runs of keys
SUMS = 1e-5  # of float32, in another order


def predict(transformer, *, rows=1, grid=(5, 9, 14)):
    generator = torch.Generator().manual_seed(0)
    latents = torch.randn(rows, 16, grid[0], 2 * grid[1], 2 * grid[2], generator=generator)
    prompt = torch.randn(rows, 4, models.WIDTH, generator=generator)
    dtype = transformer.patch_embedding.weight.dtype
    with torch.no_grad():
        made = transformer(hidden_states=latents.to(dtype), timestep=torch.full((rows,), 700.0), encoder_hidden_states=prompt.to(dtype))
    return made.sample.float()


def transformer_of(folder, **args):
    family = make_family("it", weights=str(folder), **{"precision": "float32"} | args)
    return Transformers(family, "denoiser", CPU).modules["transformer"]


def latents_of(served, **fields):
    return drawn(served.stages["denoiser"], draft_of(served, steps=2, **SHAPE, **fields))


# 630 tokens are 24 tiles, of which FastVideo keeps ceil(0.2 x 24), or 10 runs of keys, of which TurboDiffusion keeps int(0.1 x 10).
@pytest.mark.parametrize(
    ("name", "args", "kept"),
    [
        ("wan-vsa", {}, 5),
        ("wan-vsa", {"sparsity": 0.5, "reference": True}, 12),
        ("wan-sla", {}, 1),
        ("wan-sla", {"sparsity": 0.8, "reference": True}, 2),
    ],
)
def test_a_transformer_computes_what_the_masked_definition_does(name, args, kept, folder_of):
    expected = predict(masked_wan(folder_of(name), kept=kept), rows=2)
    assert distance(predict(transformer_of(folder_of(name), **args), rows=2), expected) < SUMS
    assert distance(predict(masked_wan(folder_of(name), kept=kept + 1), rows=2), expected) > 100 * SUMS


@pytest.mark.parametrize("name", METHODS)
def test_without_sparsity_a_transformer_is_the_dense_one(name, folder_of):
    assert torch.equal(predict(transformer_of(folder_of(name), sparsity=0)), predict(transformer_of(folder_of("wan-dmd"))))


@pytest.mark.parametrize("name", METHODS)
def test_a_video_of_fewer_tokens_than_a_block_is_attended_to_whole(name, folder_of):
    made = predict(transformer_of(folder_of(name)), grid=(1, 2, 2))
    assert distance(made, predict(masked_wan(folder_of(name), kept=1), grid=(1, 2, 2))) < SUMS


def test_a_plain_wan_with_gates_uses_them_when_it_is_asked_to(folder_of, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "model")
    shutil.copy(folder_of("wan-vsa") / WEIGHTS, folder / WEIGHTS)
    assert torch.equal(predict(transformer_of(folder)), predict(transformer_of(folder_of("wan-2.1"))))
    assert distance(predict(transformer_of(folder, sparsity=0.8)), predict(masked_wan(folder, kept=5))) < SUMS


def test_families_with_one_transformer_share_it_only_at_one_sparsity(folder_of):
    def network(name, **args):
        return StageNetwork(make_family(name, weights=str(folder_of("wan-vsa")), **args), "denoiser", "transformer")

    assert network("one").equals(network("other", sparsity=0.8), is_exact=True)
    assert not network("one").equals(network("other", sparsity=0.7), is_exact=True)


@pytest.mark.parametrize(("name", "sigma_max"), [("wan-sla", 80), pytest.param("wan-2.2-a14b-i2v-sla", 200, marks=pytest.mark.slow)])
def test_turbowan_takes_its_authors_four_steps(name, sigma_max, folder_of):
    """The figures are those of turbodiffusion/inference/wan2.*_infer.py, which also scale the first noise by its level."""
    served = Served(folder_of(name))
    call = draft_of(served, steps=None)
    levels = [math.sin(angle) / (math.cos(angle) + math.sin(angle)) for angle in (math.atan(sigma_max), 1.5, 1.4, 1.0, 0.0)]
    assert (call.schedule.sigmas, call.schedule.sampler, call.passes) == (pytest.approx(levels, abs=1e-5), "lcm", 1)
    given = []
    transformer = served.stages["denoiser"]._transformers.modules["transformer"]
    with transformer.register_forward_pre_hook(lambda _, __, asked: given.append(asked), with_kwargs=True):
        assert drawn(served.stages["denoiser"], call).isfinite().all()
    first = given[0]["hidden_states"][:, :16]  # a picture's channels follow
    noise = torch.randn(first.shape, generator=torch.Generator().manual_seed(call.seed))
    assert distance(first, levels[0] * noise) < SUMS
    assert float(given[0]["timestep"]) == pytest.approx(1000 * levels[0], abs=0.01)


@pytest.mark.parametrize(
    ("name", "first", "said"), [("wan-sla", 0.9, "as little as 0.98765, got 0.9"), ("wan-vsa", 0.99, "noise, got 0.99")]
)
def test_sigmas_begin_no_lower_than_the_published_ones(name, first, said, folder_of):
    with pytest.raises(InvalidRequestError, match=said):
        Served(folder_of(name)).read(prompt="a fox", sigmas=[first, 0.5, 0])


@pytest.mark.parametrize(
    ("name", "path", "layer"),
    [
        ("wan-vsa", "transformer.blocks.1.attn1.to_gate_compress", "to_gate_compress"),
        ("wan-vsa", "lora_unet_blocks_1_self_attn_gate_compress", "to_gate_compress"),
        ("wan-sla", "transformer.blocks.1.attn1.proj_l", "proj_l"),
        ("wan-sla", "diffusion_model.blocks.1.self_attn.attn_op.local_attn.proj_l", "proj_l"),
    ],
)
def test_a_lora_names_the_added_layer_as_any_checkpoint_does_and_dense_attention_skips_it(name, path, layer, folder_of, tmp_path):
    width = 24 if name == "wan-vsa" else 12
    shapes = {f"{path}.lora_A.weight": (2, width), f"{path}.lora_B.weight": (width, 2)}
    shapes |= {key.replace(path, "blocks.0.attn1.to_q"): (2, 24) if "lora_A" in key else (24, 2) for key in shapes}
    save_file({key: torch.ones(shape) for key, shape in shapes.items()}, file := tmp_path / "style.safetensors")
    sparse, dense = (make_family("it", weights=str(folder_of(name)), **args).read_lora(file) for args in ({}, {"sparsity": 0}))
    assert (set(sparse.layers), sparse.skipped) == ({"blocks.0.attn1.to_q", f"blocks.1.attn1.{layer}"}, ())
    assert set(dense.layers) == {"blocks.0.attn1.to_q"} and dense.skipped


@pytest.mark.parametrize(
    ("name", "layer", "width"), [("wan-vsa", "to_gate_compress", 24), ("wan-sla", "attn1.attn_op.local_attn.proj_l", 12)]
)
def test_a_lora_of_the_added_layer_does_what_a_changed_weight_does(name, layer, width, folder_of, tmp_path):
    down, up = torch.randn(2, width, 2, generator=torch.Generator().manual_seed(0))
    (loras := tmp_path / "loras").mkdir()
    path = f"transformer.blocks.1.{layer}"
    save_file({f"{path}.lora_A.weight": down.T.contiguous(), f"{path}.lora_B.weight": up.clone()}, loras / "style.safetensors")
    weights = load_file(folder_of(name) / WEIGHTS)
    (key,) = (key for key in weights if key.startswith("blocks.1.") and key.endswith(f"{layer}.weight"))
    save_file(weights | {key: weights[key] + up @ down.T}, changed := tmp_path / "changed.safetensors")
    served = Served(folder_of(name), loras=str(loras))
    expected = latents_of(Served(folder_of(name), transformer=str(changed)))
    assert distance(latents_of(served, loras=[{"name": "style"}]), expected) < ROUNDING < distance(latents_of(served), expected) / 10


@pytest.mark.parametrize(("name", "precision"), [("wan-vsa", "float8"), ("wan-sla", "float8_products")])
def test_float8_stays_nearer_to_the_sparse_result_than_dense_attention(name, precision, folder_of):
    expected = predict(masked_wan(folder_of(name), kept=5 if name == "wan-vsa" else 1))
    narrow, dense = (predict(transformer_of(folder_of(name), **args)) for args in ({"precision": precision}, {"sparsity": 0}))
    assert distance(narrow, expected) < distance(dense, expected) / 2


@pytest.mark.parametrize("name", slow_but(METHODS, "wan-vsa"))
def test_single_files_in_the_original_names_keep_the_added_layers(name, tmp_path):
    """The model is as wide as GGUF's blocks of 32."""
    torch.manual_seed(0)
    models.wan(transformer=models.wan_transformer(attention_head_dim=32, ffn_dim=64)).save_pretrained(folder := tmp_path / "model")
    SPARSE[name].write_weights(folder)
    SPARSE[name].write_configs(folder)
    weights = {wan_name(key): weight for key, weight in load_file(folder / WEIGHTS).items()}
    save_file(weights, file := tmp_path / "wan.safetensors")
    expected, dense = predict(transformer_of(folder)), predict(transformer_of(folder, sparsity=0))
    assert torch.equal(predict(transformer_of(folder, transformer=str(file))), expected)
    quantized = predict(transformer_of(folder, transformer=write_gguf(tmp_path / "q8.gguf", weights)))
    assert distance(quantized, expected) < distance(dense, expected) / 4


def test_requests_in_a_batch_draw_what_each_draws_alone(folder_of):
    served = Served(folder_of("wan-vsa"))
    denoiser, calls = served.stages["denoiser"], [draft_of(served, steps=2, seed=seed, **SHAPE) for seed in (1, 2)]
    states = denoiser.step(denoiser.step([denoiser.start(call) for call in calls]))
    for state, call in zip(states, calls, strict=True):
        assert distance(latents_in(denoiser.finish(state)), drawn(denoiser, call)) < ROUNDING


@pytest.mark.slow
@pytest.mark.parametrize("name", METHODS)
def test_two_ranks_draw_what_one_process_draws(name, folder_of):
    served = Served(folder_of(name))
    call = draft_of(served, steps=2, **SHAPE)
    with on_ranks(served.family) as shared:
        assert distance(drawn(shared, call), drawn(served.stages["denoiser"], call)) < ROUNDING


@pytest.mark.slow
@pytest.mark.parametrize("name", METHODS)
def test_compiled_blocks_attend_sparsely(name, folder_of):
    with captured_only():
        assert distance(latents_of(Served(folder_of(name), compile=True)), latents_of(Served(folder_of(name)))) < ROUNDING


def test_offloaded_blocks_bring_their_added_layers(folder_of):
    transformer = transformer_of(folder_of("wan-vsa"))
    expected = predict(transformer)
    offload_blocks(transformer, CPU, in_stream=False)
    assert torch.equal(predict(transformer), expected)


@pytest.mark.slow
def test_fit_takes_the_sparsity_as_an_arg(folder_of, tmp_path):
    def weights_gb(*words):
        report = json.loads(aiprod("fit", "it", "--weights", str(true), "--card", "H100", "--frames", "5", "--json", *words).stdout)
        return next(each["weights_gb"] for each in report["stages"] if each["stage"] == "denoiser")

    true = write_true_model("fastwan2.1-t2v-14b", tmp_path / "model", tiny=folder_of, num_layers=4)
    assert weights_gb() - weights_gb("--arg", "sparsity=0") == pytest.approx(4 * 2 * 5120**2 / 1e9, abs=0.1)


def test_a_rehearsal_counts_only_the_chosen_blocks():
    q = torch.empty(1, 20 * 64, 3, 128, device="meta", dtype=torch.bfloat16)
    chosen, sizes = torch.empty(1, 3, 20, 4, device="meta", dtype=torch.long), torch.empty(20, device="meta", dtype=torch.long)
    with torch.inference_mode(), Meter() as meter:
        for _ in range(2):
            attend_blocks(q, q, q, chosen, sizes, 64)
    ((operation, count),) = meter.operations.items()
    assert (operation.kind, operation.flops, count) == ("attention", 2 * 2 * (20 * 64) * (4 * 64) * 3 * 128, 2)
    assert meter.peak_bytes == pytest.approx(2 * q.numel(), rel=0.01)  # the result alone


@pytest.mark.parametrize(
    ("name", "sparsity", "error", "said"),
    [
        ("wan-vsa", 1, ConfigError, "sparsity 1.* from 0 to below 1"),
        ("wan-vsa", -0.1, ConfigError, "sparsity -0.1"),
        ("wan-vace", 0.9, ConfigError, "sparsity is for Wans that are trained for it.*Wan VACE"),
        ("wan-dmd", 0.9, CheckpointError, "sparsity 0.9 needs weights that are trained for VSA.*leave sparsity out"),
    ],
)
def test_a_sparsity_that_cannot_be_served_is_refused(name, sparsity, error, said, folder_of):
    with pytest.raises(error, match=said):
        transformer_of(folder_of(name), sparsity=sparsity)


def test_a_missing_gate_is_named(folder_of, tmp_path):
    weights = load_file(folder_of("wan-vsa") / WEIGHTS)
    del weights["blocks.1.to_gate_compress.bias"]
    save_file(weights, file := tmp_path / "cut.safetensors")
    with pytest.raises(CheckpointError, match=r"no blocks.1.attn1.to_gate_compress.bias of 24.*sparsity: 0"):
        transformer_of(folder_of("wan-vsa"), transformer=str(file))


def test_a_damaged_share_in_a_config_is_named(folder_of, tmp_path):
    config = shutil.copytree(folder_of("wan-sla"), tmp_path / "model") / "transformer/config.json"
    config.write_text(json.dumps(json.loads(config.read_text()) | {"sla_topk": "ten"}))
    with pytest.raises(CheckpointError, match="sla_topk ten"):
        make_family("it", weights=str(config.parents[1]))
