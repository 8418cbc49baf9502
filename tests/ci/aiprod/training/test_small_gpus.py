"""Offloading changes no result, frozen weights are saved once, and the precision follows the GPU."""

from contextlib import suppress
from copy import deepcopy
from pathlib import Path

import pytest
import torch
from torch import nn

from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.precision import fastest_dtype
from aiprod.training.objectives.backbones import predict_velocity, seeded_generator
from aiprod.training.objectives.base import BaseRecipe, Objective, RecipeSchedule, Workspace
from aiprod_components.errors import DeviceMemoryError, InvalidRequestError
from aiprod_components.kernels.blocks import modulated
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, Context, HybridBackbone
from aiprod_components.models.aiprod_v2.recomputation import recompute_blocks
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.gpus import pretend_gpu, pretend_gtx_1070
from tests.support.aiprod.training.runs import Killed, planned

CONFIG = BackboneConfig(latent_channels=8, width=24, heads=2, attention_blocks=1, convolution_blocks=1, text_width=8, patch=2)
VIDEO = VideoShape(5, 32, 32, 16.0)


class Denoising(Objective):
    """Four steps of two batches, on a small backbone or on a LoRA of it."""

    def __init__(self, *, is_lora=False, **fields):
        schedule = RecipeSchedule(steps=4, learning_rate=1e-2, checkpoint_every_seconds=1e-9)
        recipe = BaseRecipe(component="denoiser", schedule=schedule, accumulation=2, **{"threads": 1, "precision": "float32", **fields})
        super().__init__(recipe, Workspace("aiprod", Path(), Path()))
        self.model = HybridBackbone(CONFIG)
        nn.init.normal_(self.model.leave.weight)
        if recipe.checkpointing:
            recompute_blocks(self.model, offloaded=recipe.offloaded)
        if is_lora:
            self.model.lora = Adapters(self.model, rank=12, modules="attention|convolution")

    def loss(self, step):
        latents = torch.randn(1, 8, 2, 2, 2, generator=seeded_generator(step))
        context = Context(torch.ones(1, 2, 8), torch.ones(1, 2, dtype=torch.bool), torch.ones(1, 3))
        return {"loss": (predict_velocity(self.model, latents, torch.ones(1, 1, 2, 2, 2), context, video=VIDEO) - latents).square().mean()}

    def finish(self):
        self.finished = deepcopy(self.model.state_dict())


def trained(objective, folder, *, until=None):
    def watch(step):
        if step == until:
            raise Killed

    with suppress(Killed):
        objective.train(folder, watch=watch)
        return objective.finished


def assert_same(weights, others):
    torch.testing.assert_close(weights, others, rtol=0, atol=0)  # one processor computes the same in the same order


@pytest.mark.parametrize(("optimizer", "is_lora"), [("adamw", False), ("muon", False), ("muon", True)])
def test_a_run_is_the_same_offloaded_also_if_that_changes_when_it_resumes(optimizer, is_lora, tmp_path):
    plain = trained(Denoising(optimizer=optimizer, is_lora=is_lora), tmp_path / "plain")
    for until, offloaded in ((1, True), (2, False), (None, True)):
        objective = Denoising(optimizer=optimizer, is_lora=is_lora, offloaded=offloaded, checkpointing=offloaded)
        changing = trained(objective, tmp_path / "changing", until=until)
    assert_same(changing, plain)


def test_an_offloaded_network_holds_no_gradients_between_its_batches(tmp_path):
    class Looking(Denoising):
        def loss(self, step):
            assert all(parameter.grad is None for parameter in self.model.parameters())
            return super().loss(step)

    trained(Looking(offloaded=True), tmp_path, until=1)


def test_frozen_weights_are_saved_once_and_resume_as_they_began(tmp_path):
    whole = trained(Denoising(is_lora=True), tmp_path / "whole")
    trained(Denoising(is_lora=True), tmp_path, until=2)
    written = (tmp_path / "frozen.pt").stat().st_ino
    overwritten = Denoising(is_lora=True)
    nn.init.zeros_(overwritten.model.enter.weight)
    assert_same(trained(overwritten, tmp_path), whole)
    state = torch.load(tmp_path / "checkpoint.pt")
    assert all(name.startswith("lora.") for name in state["trained"])
    assert len(state["averages"]) == len(state["trained"])
    assert (tmp_path / "frozen.pt").stat().st_ino == written


def test_a_checkpoint_with_frozen_weights_and_their_averages_resumes(tmp_path):
    whole = trained(Denoising(is_lora=True), tmp_path / "whole")
    trained(first := Denoising(is_lora=True), tmp_path, until=2)
    state, frozen = (torch.load(tmp_path / name) for name in ("checkpoint.pt", "frozen.pt"))
    averages = frozen | dict(zip(state["trained"], state["averages"], strict=True))
    state |= {"trained": frozen | state["trained"], "averages": [averages[name] for name, _ in first.model.named_parameters()]}
    torch.save(state, tmp_path / "checkpoint.pt")
    (tmp_path / "frozen.pt").unlink()
    assert_same(trained(Denoising(is_lora=True, offloaded=True), tmp_path), whole)


def test_running_out_of_memory_names_the_settings_that_are_not_used_yet(tmp_path):
    class Large(Denoising):
        def loss(self, step):
            raise torch.OutOfMemoryError("CUDA out of memory")

    with pytest.raises(DeviceMemoryError, match=r"denoiser; .*PART\.at_once=1.*\), add offloaded=true, or .* smaller size\.width"):
        Large(checkpointing=True).train(tmp_path)


@pytest.mark.parametrize(("capability", "dtype"), [((6, 1), torch.float32), ((7, 5), torch.float32), ((8, 9), torch.bfloat16)])
def test_a_gpu_trains_in_bfloat16_only_if_it_has_that(capability, dtype, monkeypatch):
    pretend_gpu(monkeypatch, "a card", free=8e9, capability=capability)
    assert fastest_dtype("cuda") == dtype


def test_each_trainer_refuses_bfloat16_on_a_gpu_without_it(clips, tmp_path, monkeypatch):
    objective = Denoising(device="cuda", precision="bfloat16")
    pretend_gtx_1070(monkeypatch)
    for begin in (lambda: objective.train(tmp_path), lambda: planned(clips, tmp_path / "lora", device="cuda", precision="bfloat16")):
        with pytest.raises(InvalidRequestError, match=r"GTX 1070 lacks; .* precision=float32"):
            begin()


def test_triton_is_not_tried_on_a_gtx_1070(monkeypatch):
    pretend_gtx_1070(monkeypatch)
    assert modulated.find_error(torch.device("cuda"), torch.float32) == "Triton needs a GPU of compute capability 7.0 or later"
