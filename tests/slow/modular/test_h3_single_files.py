"""A single file in H3's own names replaces the transformer of either workflow."""

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_capacity.rehearsal import Rehearsal
from aiprod_components.devices import CPU
from aiprod_components.errors import CheckpointError
from aiprod_components.families.weight_sizes import resident_bytes
from aiprod_components.local import NoProgress
from aiprod_components.models.lora_layers import rename
from aiprod_components.plan import fill
from tests.support.diffusers.asking import Served, pattern, sent
from tests.support.diffusers.drafts import distance
from tests.support.modular.original import BODY
from tests.support.single_files import write_int8

OWN_NAMES = {r"(transformer|refiner)_blocks": "blocks", r"ff\.net\.0\.proj": "mlp.fc1", r"ff\.net\.2": "mlp.fc2", "to_q": "qkv_proj"}
CASES = [("fl2va", "transformer", {}), ("ref2va", "transformer_ref", {"reference_images": [sent(pattern(64))]})]


def with_own_blocks(part):
    weights = load_file(part / "diffusion_pytorch_model.safetensors")
    for key in list(weights):
        if ".to_q." in key:
            weights[key] = torch.cat([weights.pop(key.replace("to_q", each)) for each in ("to_q", "to_k", "to_v")])
        if ".net.0.proj." in key:
            weights[key] = torch.cat(weights[key].chunk(2)[::-1])
    return {rename(key, OWN_NAMES): weight for key, weight in weights.items()}


@pytest.mark.parametrize(("workflow", "part", "fields"), CASES)
def test_a_transformer_in_int8_stays_small_and_near(workflow, part, fields, h3, served, tmp_path):
    plain = served(workflow)
    narrow, wide = (Served(h3, workflow=workflow, transformer=file) for file in write_int8(tmp_path, with_own_blocks(h3 / part)))
    plan = plain.read(**BODY | fields).plan
    *encoding, sampling, _, _ = plan.steps
    call = fill(sampling.call, {step.name: plain.stages[step.place].run(step.call, NoProgress()) for step in encoding})
    exact, made, meant = (each.stages["denoiser"].run(call, NoProgress()).open(CPU)["latents"] for each in (plain, narrow, wide))
    assert distance(made, meant) < 1e-5 < distance(made, exact) < 2 / 127  # the rounding of float32, and of int8
    size = resident_bytes(narrow.family, "denoiser")
    assert size < 0.6 * resident_bytes(plain.family, "denoiser")
    assert Rehearsal(narrow.family, plan).stages["denoiser"].weights == pytest.approx(size, rel=0.01)


def test_gguf_and_pruned_files_are_refused(h3, tmp_path):
    with pytest.raises(CheckpointError, match="GGUF"):
        Served(h3, transformer=str(tmp_path / "h3.gguf"))
    save_file({"adaln_t_table": torch.zeros(2, 2)}, file := tmp_path / "h3.safetensors")
    with pytest.raises(CheckpointError, match="adaln_t_table"):
        Served(h3, transformer=str(file)).stages["denoiser"]
