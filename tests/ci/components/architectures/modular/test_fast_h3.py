"""FastH3 samples with the steps, the shift and the sparse attention that it was trained with."""

import json
import shutil
from dataclasses import replace

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.families.weight_sizes import resident_bytes
from aiprod_components.local import NoProgress
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of
from tests.support.components.architectures.diffusers.ranks import on_ranks
from tests.support.components.architectures.modular import comfy_files as comfy
from tests.support.components.architectures.modular.masked_attention import attend_with_masks, gates_for
from tests.support.components.architectures.modular.original import BODY, load_original, run_original
from tests.support.parameters import slow_but

ROUNDING = 1e-4  # of float32, with sums in another order
PICTURE = pattern(96).crop((0, 0, 96, 64))
TASKS = {"text": ({}, {}), "first frame": ({"input_reference": sent(PICTURE)}, {"image": PICTURE})}
CONTRACT = {"transformer_forwards": 8, "video_scheduler_shift": 12.0, "vsa_sparsity": 0.8, "vsa_tile_size": 64, "task": "t2av"}


@pytest.fixture(scope="module")
def masked(h3):
    pipeline = load_original(h3)
    attend_with_masks(pipeline.transformer, gates := gates_for(pipeline.transformer), sparsity=0.8)
    return pipeline, gates


@pytest.fixture(scope="module")
def folder(h3, masked, tmp_path_factory):
    own = shutil.copytree(h3, tmp_path_factory.mktemp("fast") / "h3")
    (file,) = (own / "transformer").glob("*.safetensors")
    gates = {f"transformer_blocks.{number}.attn.to_gate_compress.weight": gate for number, gate in enumerate(masked[1])}
    save_file({key: weight.clone() for key, weight in load_file(file).items()} | gates, file)
    (own / "fastvideo_inference.json").write_text(json.dumps(CONTRACT))
    return own


def single_file(h3, gates, file):
    named = {f"blocks.{number}.attn.to_gate_compress.weight": gate for number, gate in enumerate(gates)}
    save_file(comfy.transformer_weights(h3 / "transformer") | named, file)
    return str(file)


def sampled(model, denoiser=None, **fields):
    call = draft_of(model, **BODY | fields)
    return (denoiser or model.stages["denoiser"]).run(call, NoProgress()).open(CPU)["latents"]


@pytest.mark.parametrize("reference", slow_but([False, True], False))
@pytest.mark.parametrize("task", slow_but(TASKS, "first frame"))
def test_its_attention_is_that_of_the_definition(task, reference, folder, masked):
    fields, inputs = TASKS[task]
    assert distance(sampled(Served(folder, reference=reference), **fields), run_original(masked[0], **inputs)["latents"]) < ROUNDING


@pytest.mark.slow
def test_without_sparsity_the_gates_are_neither_used_nor_counted(folder, h3, masked, served, tmp_path):
    file = single_file(h3, masked[1], tmp_path / "gated.safetensors")
    dense, sparse = Served(h3, transformer=file, sparsity=0, reference=True), Served(h3, transformer=file, sparsity=0.8)
    assert torch.equal(sampled(dense), sampled(served()))
    assert torch.equal(sampled(Served(folder, sparsity=0, reference=True)), sampled(served()))
    assert distance(sampled(sparse), sampled(Served(folder))) < ROUNDING < distance(sampled(sparse), sampled(dense)) / 100
    assert resident_bytes(sparse.family, "denoiser") > resident_bytes(dense.family, "denoiser")


@pytest.mark.slow
def test_two_ranks_sample_as_one_process(folder):
    model = Served(folder)
    with on_ranks(model.family) as shared:
        assert distance(sampled(model, shared), sampled(model)) < ROUNDING


@pytest.mark.slow
def test_a_rehearsal_counts_less_attention(folder):
    def attention_flops(model):
        needs = Rehearsal(model.family, model.read(size="768x768").plan).steps["draft"]
        return sum(count * each.flops for each, count in needs.operations.items() if each.kind == "attention")

    assert attention_flops(Served(folder)) < attention_flops(Served(folder, sparsity=0)) / 2


@pytest.mark.parametrize(
    ("name", "steps", "shift", "sparsity"),
    [
        ("fastvideo_fasth3_8step_v2_pruned_int8_convrot", 8, 10.0, 0.8),
        ("FastH3-4-step-Preview-v1-VSA", 4, None, 0.9),
        ("renamed", 49, None, 0.9),
    ],
)
def test_a_single_file_gets_the_settings_of_its_name(name, steps, shift, sparsity, h3, masked, tmp_path):
    model = Served(h3, transformer=single_file(h3, masked[1], tmp_path / f"{name}.safetensors"))
    assert (model.call().num_inference_steps, model.call().schedule.flow_shift, model.family.sparsity) == (steps, shift, sparsity)
    assert model.call(num_inference_steps=3).num_inference_steps == 3


def test_a_folder_gets_the_settings_of_its_contract(folder):
    model = Served(folder)
    assert (model.call().num_inference_steps, model.call().schedule.flow_shift, model.family.sparsity) == (8, 12.0, 0.8)


@pytest.mark.parametrize("field", [{"pdd_steps": 32}, {"vsa_tile_size": 128}, {"transformer_component": "transformer_ref"}], ids=str)
def test_a_contract_for_another_computation_is_refused_by_name(field, folder, tmp_path):
    own = shutil.copytree(folder, tmp_path / "h3")
    (own / "fastvideo_inference.json").write_text(json.dumps(CONTRACT | field))
    with pytest.raises(CheckpointError, match=next(iter(field))):
        Served(own).call()


@pytest.mark.slow
def test_gates_that_nothing_has_announced_are_not_dropped_in_silence(folder):
    unaware = replace(Served(folder).family, sparsity=0.0)  # as for weights on the hub without a contract
    with pytest.raises(CheckpointError, match="trained for sparse attention; set its published sparsity"):
        unaware.load("transformer")


@pytest.mark.parametrize(("field", "value", "trained"), [("num_inference_steps", 20, 8), ("flow_shift", 3, 12)])
def test_another_schedule_than_the_trained_one_gets_a_warning(field, value, trained, folder):
    model = Served(folder)
    assert not model.read(**BODY | {"num_inference_steps": 8, field: trained}).warnings
    (warning,) = model.read(**BODY | {"num_inference_steps": 8, field: value}).warnings
    assert f"trained for {field} {trained}, and this request has {value};" in warning


def test_a_file_that_has_lost_its_gates_does_not_run_dense_in_silence(h3, tmp_path, caplog):
    file = single_file(h3, {}, tmp_path / "fasth3_8step_v2.safetensors")
    assert Served(h3, transformer=file).family.sparsity == 0
    assert "lacks to_gate_compress and runs dense" in caplog.text


def test_sparsity_without_gates_is_refused(h3, echo):
    with pytest.raises(CheckpointError, match=r"needs .*to_gate_compress.* lacks; .*sparsity: 0"):
        Served(h3, sparsity=0.8).stages["denoiser"]
    with pytest.raises(ConfigError, match="for MiniMax H3"):
        Served(echo, sparsity=0.8)
