"""With `offload: conditioning` H3's modulations are computed once for a schedule, and its latents stay the same bit for bit."""

import pytest
import torch
from safetensors.torch import save_file

from aiprod.capacity.layouts.rehearsed_costs import rehearse_models
from aiprod.capacity.pools import parse_gpus
from aiprod_components.architectures.modular.h3_modulations import Modulations
from aiprod_components.architectures.modular.networks import load_transformer
from aiprod_components.devices.detection import CPU
from aiprod_components.families.weight_sizes import resident_bytes
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.modular import comfy_files as comfy
from tests.support.components.architectures.modular.stage_results import latents_of
from tests.support.parameters import slow_but
from tests.support.pretend_offloading import offloading_on_the_cpu
from tests.support.single_files import write_int8

REQUESTS = [
    {},
    {"num_inference_steps": 5},
    {"flow_shift": 3.0},
    {"input_reference": sent(pattern(64))},
    {"loras": [{"name": "times"}]},
    {"loras": [{"name": "times", "scale": 0.5}]},
    {},
]
ARGS = {"float32": {}, "bfloat16": {"precision": "bfloat16"}, "float8": {"precision": "float8"}, "reference": {"reference": True}}


@pytest.fixture(autouse=True)
def _any_device_offloads():
    with offloading_on_the_cpu():
        yield


@pytest.fixture
def loras(served, tmp_path):
    """A folder with a LoRA that changes the embedding of noise levels, and a block's projection of it."""
    generator = torch.Generator().manual_seed(0)
    factors = {}
    for layer in ("time_embedder.linear_2", "transformer_blocks.1.adaln_proj.linear"):
        outputs, inputs = served().family.changeable_shapes("denoiser")[layer]
        factors[f"transformer.{layer}.lora_A.weight"] = torch.randn(2, inputs, generator=generator)
        factors[f"transformer.{layer}.lora_B.weight"] = torch.randn(outputs, 2, generator=generator) / 10
    save_file(factors, tmp_path / "times.safetensors")
    return str(tmp_path)


@pytest.mark.parametrize("case", slow_but(ARGS, "bfloat16"))
def test_every_schedule_and_lora_gets_its_own_latents(case, h3, loras):
    plain, precomputed = (Served(h3, loras=loras, offload=offload, **ARGS[case]) for offload in ("none", "conditioning"))
    expected = [latents_of(plain, given=plain, **fields) for fields in REQUESTS]
    assert len({each.float().sum().item() for each in expected}) == len(REQUESTS) - 1
    for fields, latents in zip(REQUESTS, expected, strict=True):
        assert torch.equal(latents_of(precomputed, given=precomputed, **fields), latents), fields


@pytest.mark.slow
def test_a_pruned_file_in_int8_takes_it_too(h3, served, tmp_path):
    file, _ = write_int8(tmp_path / "transformer", comfy.pruned_weights(h3 / "transformer"), comfy.is_in_int8)
    plain, precomputed = (Served(h3, transformer=str(file), offload=offload) for offload in ("none", "conditioning"))
    assert torch.equal(latents_of(precomputed, given=served()), latents_of(plain, given=served()))


def test_a_second_video_reads_none_of_their_weights(h3):
    model = Served(h3, offload="conditioning")
    first = latents_of(model, given=model)
    for block in load_transformer(model.family, "transformer", device=CPU).model.transformer_blocks:
        block.adaln_proj.linear.weight.data = torch.empty(0)
    assert torch.equal(latents_of(model, given=model), first)


@pytest.mark.parametrize("args", [{"cuda_graphs": True}, {"cache": 0.1}])
def test_the_planner_tries_it_beside_options_that_refuse_other_offloading(args, h3):
    request = {"size": "64x64", "num_inference_steps": 2}
    costs = rehearse_models([{"name": "h3", "weights": str(h3), **args}], parse_gpus("H100:1"), [(request, 1.0)])
    assert {each.options.get("offload") for each in costs.models[0].variants} == {None, "conditioning"}


def test_only_the_counted_weights_move_to_the_device(h3):
    family = Served(h3, offload="conditioning").family
    transformer = family.load("transformer")
    Modulations(transformer, torch.device("meta"))
    weights = dict(transformer.named_parameters())
    assert {name for name, each in weights.items() if not each.is_meta} == {name for name in weights if "adaln_proj" in name}
    assert sum(each.nbytes for each in weights.values() if each.is_meta) == pytest.approx(resident_bytes(family, "denoiser"))
