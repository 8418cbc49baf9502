"""Objectives run on another device than the CPU, and the plans' memory is that of their real steps on the meta device."""

from dataclasses import replace

import pytest
import torch

from aiprod.capacity.gpus import OLDER_GPUS, find_gpu
from aiprod.capacity.rehearsal.meter import META
from aiprod.training.data.check import Clip
from aiprod.training.engine.precision import autocast
from aiprod.training.estimate.steps import step_needs
from aiprod.training.finetune.estimate import estimate_run
from aiprod.training.finetune.planner import make_recipe
from aiprod.training.hooks import hooks_of
from aiprod.training.pretrain.sizes import TINY
from aiprod_components.architectures import make_family
from aiprod_components.families.base import RANDOM_WEIGHTS
from aiprod_components.families.training import Placement
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.checkpoint import save_model
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape
from testbed.instruments.training_meter import TrainingMeter, as_on_a_gpu, count_part
from tests.support.aiprod.training.gpus import new_recipe
from tests.support.parameters import slow_but

# One of each kind: the other phases, controls and cameras differ only in their clips.
PARTS = (
    "vae",
    "simple",
    "refinement",
    "upsampler",
    "refiner",
    "distilled",
    "canny",
    "preview",
    "audio_vae",
    "vocoder",
    "sound",
    "listening",
    "tiny_decoder",
    "camera_static",
)
WAYS = {
    "whole": {"precision": "float32"},
    "bfloat16": {"precision": "bfloat16"},
    "offloaded": {"precision": "float32", "at_once": 1, "checkpointing": True, "offloaded": True},
}
CASES = [f"{part} {way}" for part in PARTS for way in WAYS]
PROMISED = 0.15


@pytest.mark.parametrize("case", slow_but(CASES, "refiner whole"))
def test_the_plans_memory_is_that_of_a_counted_step(case, tmp_path):
    part, way = case.split()
    recipe = new_recipe("tiny", optional=[part], **WAYS[way])
    assert step_needs(recipe, part).peak == pytest.approx(count_part(recipe, part, tmp_path).peak, rel=PROMISED)


@pytest.mark.slow
@pytest.mark.parametrize("part", PARTS)
def test_each_part_of_the_specified_size_fits_a_gtx_1070_as_planned(part, tmp_path):
    recipe = new_recipe("specified", optional=[part], **WAYS["offloaded"])
    peak = count_part(recipe, part, tmp_path).peak
    assert find_gpu("GTX 1070", also=OLDER_GPUS).fits(peak)
    assert step_needs(recipe, part).peak == pytest.approx(peak, rel=PROMISED)


@pytest.mark.parametrize("part", slow_but(PARTS, "upsampler"))
def test_a_part_is_trained_measured_and_written_on_a_device_that_refuses_tensors_of_the_host(part, tmp_path):
    count_part(new_recipe("tiny", optional=[part], **WAYS["offloaded"]), part, tmp_path, to_the_end=True)
    assert list(tmp_path.rglob("*.safetensors"))


def test_the_stand_in_for_a_gpu_refuses_tensors_of_the_host():
    with TrainingMeter(), pytest.raises(RuntimeError, match="of the host and of the device"):
        torch.ones(2, 2) @ torch.ones(2, 2, device=META)


@pytest.mark.parametrize("case", slow_but(["bfloat16 2", "float32 1"], "bfloat16 2"))
def test_the_estimate_of_a_fine_tuning_is_that_of_a_counted_pass(case, tmp_path):
    precision, patch = case.split()
    config = replace(TINY.backbone, latent_channels=256, width=384, attention_blocks=2, patch=int(patch))
    save_model(HybridBackbone(config), tmp_path / "denoiser")
    family = replace(make_family("aiprod", weights=RANDOM_WEIGHTS), replaced_folders={"denoiser": tmp_path})
    video = VideoShape(97, 512, 768, 24.0)
    user_settings = {"data": "clips", "kind": "full", "device": "cuda", "precision": precision, "batch": 1, "checkpointing": False}
    needs = estimate_run(make_recipe(user_settings, family), family, [Clip(row=None, digest="", info=None, bucket=video)])
    with as_on_a_gpu(), TrainingMeter() as meter:
        network = hooks_of(family).network(family, Placement(META, False, False, False))
        network.module.requires_grad_(True)
        noisy = torch.empty(1, 256, 25, 32, 48, device=META)
        prompt = PromptEmbeds(torch.ones(1, 16, config.text_width), torch.ones(1, 16, dtype=torch.bool))
        with autocast("meta", getattr(torch, precision)):
            velocity = network.predict(noisy, levels=noisy[:, :1], prompts=[prompt], video=video, reference=None)
        velocity.float().square().mean().backward()
    assert needs.memory == pytest.approx(meter.peak_bytes, rel=PROMISED)
    assert needs.device_name in ("an H100", "cuda")
