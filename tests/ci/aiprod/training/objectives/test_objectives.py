"""Every recipe trains: a few steps at small size, then weights that load."""

import json
import random
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
import yaml

from aiprod.training.miniature.dataset import scenes_from_seeds
from aiprod.training.miniature.objectives import COMPONENTS
from aiprod.training.miniature.objectives.backbones import flow_objective
from aiprod.training.miniature.objectives.cross_attention import CrossAttentionProbe
from aiprod.training.miniature.recipe_files import read_recipe
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.objectives.own_steps import trajectory_loss
from aiprod.training.objectives.prompts import FrozenPromptEncoder
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.lora.files import read_lora
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.pipelines.features.camera import cameras_of
from aiprod_components.values import VideoShape
from tests.support.parameters import slow_but

RECIPES = Path(__file__).parents[5] / "aiprod/training/recipes"
# Three latent frames: with exactly two, oneDNN's bfloat16 gradient of a padded 3x3x3 kernel reads uninitialized memory.
SMALL_CLIPS = [{"size": 32, "num_frames": 9, "count": 4, "batch": 3, "weight": 1}]
SMALL: dict[str, dict[str, Any]] = {
    "text_encoder": {"batch": 6, "pass_size": 3, "scenes_for_words": 3},
    "vae_motion": {"clips": [{"batch": 2, "num_frames": 5, "size": 64, "crop": 32, "weight": 1, "final_weight": 1}], "statistics_clips": 8},
    "vae_decoder": {"clips": [{"batch": 2, "num_frames": 5, "size": 32, "weight": 1, "final_weight": 1}]},
    "denoiser": {"clips": SMALL_CLIPS},
    "denoiser_long": {"clips": [SMALL_CLIPS[0] | {"mix": {"shapes": ["ring"]}}]},
    "refiner": {"clips": [{**SMALL_CLIPS[0], "half": 4}], "drafts": {"blur": 0.0, "lowest": 0.25, "highest": 0.75}},
    "canny": {"clips": SMALL_CLIPS},
    "patterns": {"clips": [SMALL_CLIPS[0] | {"mix": {"cameras": 1}}]},
    "depth_steps": {"clips": SMALL_CLIPS},
    "distilled": {"size": 32, "num_frames": 9, "count": 6, "held_out": 2, "batch": 2, "student_steps": 2, "pace": 2},
}


@pytest.fixture(scope="module")
def recipe_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Any]:
    """Reads a recipe for two steps at small size. All tests share the latents that it needs."""
    cache = str(tmp_path_factory.mktemp("cache"))

    def read(name: str) -> Any:
        record = {**yaml.safe_load((RECIPES / f"{name}.yaml").read_text()), **SMALL[name], "threads": 1}
        record |= {"schedule": {**record["schedule"], "steps": 2}} | ({"cache": cache} if "cache" in record else {})
        return COMPONENTS[record["component"]][0].model_validate(record)

    return read


@pytest.fixture
def weights(tmp_path: Path) -> Path:
    return Path(shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights"))


def train(recipe: Any, *, weights: Path) -> None:
    COMPONENTS[recipe.component][1](recipe, output=weights).train(weights / "run")


@pytest.mark.parametrize("name", slow_but(["text_encoder", "vae_motion", "denoiser_long", "refiner"], "refiner"))
def test_a_recipe_trains_and_writes_weights_that_load(name: str, recipe_of, weights: Path):
    recipe = recipe_of(name)
    target = weights / f"{recipe.component}.safetensors"
    before = target.read_bytes()
    train(recipe, weights=weights)
    assert target.read_bytes() != before
    assert make_family("miniature", weights=str(weights)).load(recipe.component) is not None


def test_the_lora_of_a_move_learns_from_its_own_clips_alone(recipe_of, weights: Path):
    train(recipe_of("patterns"), weights=weights)
    files = cameras_of(make_family("miniature", weights=str(weights)))
    changed = {move.replace("_", " ") for move, file in files.items() if read_lora(file.path).factors["leave"].up.any()}
    assert changed and changed <= {scene.camera for scene in scenes_from_seeds(range(4), mix=SceneMix(cameras=1))}


@pytest.mark.slow
def test_a_trained_backbone_reads_the_new_embeds_as_the_old():
    place: Any = {"weights": SHIPPED_WEIGHTS, "device": torch.device("cpu")}
    reader = CrossAttentionProbe("denoiser", **place)
    captions = FrozenPromptEncoder(**place)

    def distance(one: str, other: str) -> float:
        texts = [[f"a {colour} {text}" for colour in ("red", "blue")] for text in (one, other)]
        first, second = (captions.encode(text, video=VideoShape(9, 32, 32, 16.0)) for text in texts)
        return float(reader.distance(first.prompt_embeds, first.mask, second.prompt_embeds, second.mask, rng=random.Random(0)))

    assert distance("ball spins", "ball spins") < 1e-6
    assert distance("ball", "sphere") < distance("ball", "cross")


@pytest.mark.parametrize(("name", "said"), [("raft", "needs labels that footage lacks"), ("vae", "--new-model")])
def test_a_recipe_that_is_given_footage_says_why_not_or_how(name: str, said: str):
    with pytest.raises(InvalidRequestError, match=said):
        read_recipe(RECIPES / f"{name}.yaml", ["data=clips"])


def test_a_smaller_reference_covers_the_same_area(recipe_of, weights: Path):
    recipe = recipe_of("canny")
    smaller = recipe.model_copy(update={"control": recipe.control.model_copy(update={"downscale": 2})})
    whole, half = (flow_objective(each, output=weights) for each in (recipe, smaller))
    batch = whole.source.draw(0, random.Random(0))
    full, small = whole.append_reference(batch), half.append_reference(batch)
    assert full is not None and small is not None
    assert (full.values.shape[1], small.values.shape[1]) == (3 * 4, 3 * 1)
    assert full.positions[0, :4, 1:].mean(dim=0).tolist() == small.positions[0, :1, 1:].mean(dim=0).tolist() == [16.0, 16.0]
    half.finish()
    assert make_family("miniature", weights=str(weights)).loras["canny"].downscale == 2


@pytest.mark.parametrize("name", ["canny", "distilled"])
@pytest.mark.slow
def test_training_a_lora_leaves_its_network_unchanged(name: str, recipe_of, weights: Path):
    shutil.rmtree(weights / "loras", ignore_errors=True)
    own = (weights / "denoiser.safetensors").read_bytes()
    train(recipe_of(name), weights=weights)
    assert (weights / "denoiser.safetensors").read_bytes() == own
    file = make_family("miniature", weights=str(weights)).loras[name]
    assert (file.fault, file.component, file.control) == (None, "denoiser", "canny" if name == "canny" else None)
    assert any(pair.up.abs().max() > 0 for pair in read_lora(file.path).factors.values())


@pytest.mark.slow
def test_a_control_goes_on_learning_in_the_steps_of_a_request(recipe_of, weights: Path):
    file = weights / "loras" / "depth.safetensors"
    before = file.read_bytes()
    train(recipe_of("depth_steps"), weights=weights)
    assert file.read_bytes() != before
    assert make_family("miniature", weights=str(weights)).loras["depth"].control == "depth"
    assert "held_out" in (weights / "run" / "log.jsonl").read_text()


def test_each_step_learns_from_where_the_one_before_led():
    clean, noise = torch.zeros(2, 4, 3, 2, 2), torch.ones(2, 4, 3, 2, 2)
    free = torch.ones(2, 1, 3, 2, 2)
    free[0, :, 0] = 0
    seen = list[float]()

    def predict(latents: torch.Tensor, levels: torch.Tensor) -> torch.Tensor:
        assert torch.equal(latents[0, :, 0], clean[0, :, 0]) and not levels[0, :, 0].any()
        seen.append(latents[1].mean().item())
        return torch.full_like(latents, 0.5)  # half of the way to the clean latents

    error, reached = trajectory_loss(predict, clean, noise, free, (1.0, 0.5, 0.0))
    assert seen == [1.0, 0.75]
    assert reached[1].mean().item() == 0.5
    share = free.mean().item()
    assert error.item() == pytest.approx(share * (0.5**2 + (0.75 - 0.25) ** 2 / 0.5**2) / 2)


def test_a_frozen_encoder_does_not_change(recipe_of, weights: Path):
    before = make_family("miniature", weights=str(weights)).load("vae").state_dict()
    train(recipe_of("vae_decoder"), weights=weights)
    after = make_family("miniature", weights=str(weights)).load("vae").state_dict()
    changed = {name.split(".")[0] for name in before if not torch.equal(before[name], after[name])}
    assert changed == {"decoder"}


@pytest.fixture(scope="module")
def denoiser(recipe_of) -> FlowObjective:
    return flow_objective(recipe_of("denoiser"), output=SHIPPED_WEIGHTS)


def test_some_clips_have_their_first_frames_given(denoiser: FlowObjective):
    rng, generator = random.Random(0), torch.Generator().manual_seed(0)
    drawn = [denoiser.draw_noise_levels(denoiser.source.draw(0, rng), rng, generator, first=torch.ones(3, 1, 1, 1, 1)) for _ in range(200)]
    first, second, last = torch.cat(drawn)[:, 0, :, 0, 0].unbind(dim=1)
    given = denoiser.recipe.given
    assert ((first < second) & (second > 0)).float().mean() == pytest.approx(given.first, abs=0.05)
    assert (second == 0).float().mean() == pytest.approx(given.beginning, abs=0.05)
    assert (last > 0).all()


def test_some_steps_append_images_of_later_frames(denoiser: FlowObjective):
    rng = random.Random(0)
    drawn = [denoiser.append_stills(denoiser.source.draw(0, rng), rng) for _ in range(200)]
    given = [stills for stills in drawn if stills is not None]
    assert len(given) / 200 == pytest.approx(denoiser.recipe.given.stills, abs=0.08)
    assert {stills.values.shape[1] // 4 for stills in given} == {1, 2, 3}
    clean = [stills for stills in given if not stills.levels.any()]
    assert len(clean) / len(given) == pytest.approx(0.8, abs=0.2)
    seconds = torch.cat([stills.positions[0, :, 0] for stills in given])
    assert seconds.min() >= 1 / 16 and seconds.max() <= 8 / 16


@pytest.mark.slow
def test_the_held_out_loss_is_logged_with_every_checkpoint(recipe_of, weights: Path):
    train(recipe_of("denoiser"), weights=weights)
    last = json.loads((weights / "run/log.jsonl").read_text().splitlines()[-1])
    assert last.keys() == {"step", "held_out_0.6", "held_out_0.85"}
    assert all(0 < last[f"held_out_{level}"] < 3 for level in (0.6, 0.85))
