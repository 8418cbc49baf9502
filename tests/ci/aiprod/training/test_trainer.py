"""The trainer resumes exactly and averages weights; all recipes are valid."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
import torch
import yaml
from torch import Tensor, nn

from aiprod.training.engine.loop import BatchLoss, Loop
from aiprod.training.engine.matrix_optimizer import MatrixOptimizer
from aiprod.training.engine.optimizer import Muon
from aiprod.training.miniature.dataset import render_clips
from aiprod.training.miniature.objectives import COMPONENTS
from aiprod.training.miniature.quality.examiner import held_out_caption, held_out_scenes, judge_clip, summarize
from aiprod.training.miniature.quality.page import render_sheets, render_tables
from aiprod.training.objectives.base import RecipeSchedule
from tests.support.aiprod.training.line import Line

RECIPES = sorted((Path(__file__).parents[4] / "aiprod/training/recipes").glob("*.yaml"))


def test_a_run_learns_and_finishes_with_the_averaged_weights(tmp_path: Path):
    objective = Line(150)
    before = objective.loss(0)["loss"].item()
    objective.train(tmp_path)
    assert objective.loss(0)["loss"].item() < before / 20
    assert not torch.equal(objective.finished[0].weight, objective.model[0].weight)
    assert [json.loads(line)["step"] for line in (tmp_path / "log.jsonl").read_text().splitlines()] == list(range(10, 151, 10))


@pytest.mark.parametrize("averages_by_name", [False, True])
def test_a_resumed_run_equals_an_uninterrupted_one(averages_by_name: bool, tmp_path: Path):
    class Interrupted(Line):
        def loss(self, step: int) -> dict[str, Tensor]:
            if step == 20:
                raise KeyboardInterrupt
            return super().loss(step)

    whole, second = Line(40), Line(40)
    whole.train(tmp_path / "whole")
    with pytest.raises(KeyboardInterrupt):
        Interrupted(40, checkpoint_every_seconds=1e-9).train(tmp_path / "halves")
    if averages_by_name:
        state = torch.load(file := tmp_path / "halves/checkpoint.pt")
        weights = state.pop("trained")
        torch.save({"model": weights, "average": dict(zip(weights, state.pop("averages"), strict=True)), **state}, file)
    second.train(tmp_path / "halves")
    for expected, got in zip(whole.finished.parameters(), second.finished.parameters(), strict=True):
        torch.testing.assert_close(got, expected, rtol=0, atol=0)


def test_finishing_a_run_again_gives_the_same_share_of_its_way(tmp_path: Path):
    start, whole, first, again = Line(), Line(30), Line(30, share=0.25), Line(30, share=0.25)
    whole.train(tmp_path / "whole")
    first.train(tmp_path / "partly")
    again.model.load_state_dict(first.finished.state_dict())  # a run may overwrite the weights that it started from
    again.train(tmp_path / "partly")
    models = (start.model, whole.finished, first.finished, again.finished)
    for begun, ended, shared, repeated in zip(*(model.parameters() for model in models), strict=True):
        torch.testing.assert_close(shared, begun + 0.25 * (ended - begun))
        torch.testing.assert_close(repeated, shared, rtol=0, atol=0)


def test_a_step_follows_the_mean_gradient_of_its_own_batches_up_to_the_clip(tmp_path: Path):
    layer = nn.Linear(1, 1, bias=False)
    optimizer = torch.optim.SGD(layer.parameters())
    gradients = []
    optimizer.register_step_pre_hook(lambda *_: gradients.append(layer.weight.grad.item()))
    schedule = RecipeSchedule(steps=3, learning_rate=1.0, gradient_clip=3.0)

    def loss(batch):
        return BatchLoss(batch * layer.weight.sum(), {})

    loop = Loop(layer, loss, optimizer, schedule, tmp_path, torch.device("cpu"), torch.float32, accumulation=2)
    loop.run(watch=lambda *_: None)
    assert gradients == pytest.approx([(0 + 1) / 2, (2 + 3) / 2, 3.0])


def test_the_learning_rate_rises_to_its_peak_and_falls_to_a_hundredth():
    schedule = RecipeSchedule(steps=1000, learning_rate=1.0, warmup=0.1)
    rates = [schedule.rate_at(step) for step in range(1000)]
    assert max(rates) == pytest.approx(1.0, abs=1e-3)
    assert rates.index(max(rates)) == pytest.approx(100, abs=2)
    assert rates[-1] == pytest.approx(0.01, abs=1e-3)


@pytest.mark.parametrize("memory_format", [torch.contiguous_format, torch.channels_last_3d])
def test_the_optimizer_makes_orthogonal_updates_in_any_memory_format(memory_format: torch.memory_format):
    torch.manual_seed(0)
    layer = nn.Conv3d(16, 16, 3).to(memory_format=memory_format)  # pyright: ignore[reportCallIssue]  # missing in torch's stubs
    before = layer.weight.detach().clone()
    layer.weight.grad = torch.randn_like(layer.weight)
    optimizer = MatrixOptimizer(layer, weight_decay=0.0)
    optimizer.param_groups[0]["lr"] = 1.0
    optimizer.step()
    update = (layer.weight.detach() - before).flatten(start_dim=1)
    singular = torch.linalg.svdvals(update)
    assert singular.min() > 0.5 * singular.max() > 0


def test_muon_moves_weights_as_pytorchs_own_does():
    torch.manual_seed(0)
    shapes = [(16, 40), (40, 16), (16, 40), (40, 16), (16, 40)]
    ours, theirs = ([nn.Parameter(torch.ones(shape)) for shape in shapes] for _ in range(2))
    optimizers = (
        Muon(ours, weight_decay=0.1, dtype=torch.bfloat16),
        torch.optim.Muon(theirs, weight_decay=0.1, adjust_lr_fn="match_rms_adamw"),
    )
    for _ in range(3):
        gradients = [100**number * torch.randn(shape) for number, shape in enumerate(shapes)]  # no matrix may scale another
        for parameters, optimizer in zip((ours, theirs), optimizers, strict=True):
            for parameter, gradient in zip(parameters, gradients, strict=True):
                parameter.grad = gradient
            optimizer.param_groups[0]["lr"] = 0.1
            optimizer.step()
    torch.testing.assert_close(ours, theirs, rtol=0, atol=2e-3)  # a few roundings of bfloat16, in another order


@pytest.mark.parametrize("path", RECIPES, ids=lambda path: path.stem)
def test_every_recipe_is_valid_and_unknown_keys_are_errors(path: Path):
    record = yaml.safe_load(path.read_text())
    recipe_class, _ = COMPONENTS[record["component"]]
    recipe_class.model_validate(record)
    with pytest.raises(ValueError, match="larning_rate"):
        recipe_class.model_validate({**record, "larning_rate": 1})


def test_every_component_has_a_recipe():
    assert {yaml.safe_load(path.read_text())["component"] for path in RECIPES} == set(COMPONENTS)


def test_the_quality_page_shows_the_figures():
    shares = {"clips": 4, "attributes_legible": 0.95, "attributes_right": 0.75, "all_right": 0.5}
    page = render_tables(
        {
            "weights": "0123",
            "reconstruction": {"128x128 plain": {"clips": 3, "ssim": 0.9712, "psnr": 31.5, "attributes_right": 0.97}},
            "eight_steps": shares,
            "english": {**shares, "by_attribute": {}, "legible_by_attribute": {}, "refused": {}},
            "controls": {"depth": {"clips": 6, "followed": 0.831, "without": 0.078}},
        }
    )
    assert "| 128x128 plain | 3 | 0.9712 | 31.50 dB |" in page
    assert "| 8 + 3 steps | 4 | 95.0 % | 75.0 % | 50.0 % |" in page
    assert "quality/sheet_6.png" in render_sheets({"english": {}})
    assert "| depth | 6 | " in page and "detail" not in page, "only controls that were measured are explained"


def test_attributes_of_an_unclean_clip_are_legible_but_not_right():
    scenes = held_out_scenes(1)
    caption, frames = held_out_caption(scenes[0], 0), render_clips(scenes, num_frames=33, size=128)[0]
    holes = frames.clone()
    holes[:, ::8] = 255  # white stripes over everything
    clean, unclean = (judge_clip(clip, caption) for clip in (frames, holes))
    shares = summarize([clean, replace(clean, right=dict.fromkeys(clean.right, False), refused="frayed")])
    assert (shares["attributes_right"], shares["attributes_legible"], shares["all_right"]) == (0.5, 1.0, 0.5)
    assert unclean.refused and not any(unclean.right.values()) and clean.refused is None
    assert all(unclean.legible.values())
