"""The phases of a curriculum follow each other on clips of the miniature's world."""

import random
from pathlib import Path

import pytest
import torch
import yaml

from aiprod.training.engine.loss_weights import LossEmphasis, weigh_changes
from aiprod.training.finetune.phases import plan_phases
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod.training.finetune.run import train_run
from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.scenes import SceneMix, sample_scene
from aiprod_components.architectures import make_family
from aiprod_components.media.output.encode import encode_chunks
from tests.support.aiprod.training.runs import QUICK, Quiet

SHIPPED = Path(__file__).parents[4] / "examples/training/curriculum.yaml"
# What each phase's clips show, as far as this world has it.
SHOWN = {
    "1-simple": SceneMix(motions=("stays still",)),
    "2-compound": SceneMix(two_objects=1),
    "3-complex": SceneMix(cameras=1, patterns=1),
    "4-edge-cases": SceneMix(pairs="unseen", cameras=1),
    "5-best": SceneMix(),
}


@pytest.fixture(scope="module")
def worlds(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("worlds")
    for name, mix in SHOWN.items():
        (folder / "clips" / name).mkdir(parents=True)
        scene = sample_scene(random.Random(0), mix=mix)
        frames = render_clips([scene], num_frames=9, size=32)
        (folder / "clips" / name / "a.mp4").write_bytes(encode_chunks([frames], frame_rate=FRAME_RATE))
        (folder / "clips" / name / "a.txt").write_text(write_caption(scene, language="en", rng=random.Random(0)).text)
    return folder


@pytest.mark.parametrize("phases", [(0, 4), pytest.param(range(5), marks=pytest.mark.slow)])
def test_each_phase_begins_with_the_weights_of_the_one_before(
    phases: tuple[int, ...], worlds: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(worlds)
    content = yaml.safe_load(SHIPPED.read_text())
    chosen = [content["phases"][index] for index in phases]
    file = tmp_path / "curriculum.yaml"
    file.write_text(yaml.safe_dump(content | {"phases": chosen}))
    tiny = QUICK | {"model": "miniature", "weights": None, "steps": 1, "batch": 1, "learning_rate": 1e-2}

    recipes, results = list[TuningRecipe](), list[str]()
    for run in plan_phases(file, tiny, folder=tmp_path / "run", watcher=Quiet()):
        recipes.append(run.recipe)
        results.append(str(train_run(run, watcher=Quiet())))
    assert [recipe.denoiser for recipe in recipes] == [None, *results[:-1]]
    assert [recipe.name for recipe in recipes] == [*(phase["name"] for phase in chosen[:-1]), "aiprod-v2"]
    assert all(recipe.stress != LossEmphasis() for recipe in recipes)
    assert "aiprod-v2" in make_family("miniature").loras
    assert not list(plan_phases(file, tiny, folder=tmp_path / "run", watcher=Quiet()))  # the same command has nothing left to do


def test_what_moves_and_what_changes_the_light_can_count_more() -> None:
    clip = torch.zeros(1, 2, 3, 1, 4)
    clip[:, :, 1:, :, 0] = 1  # one place changes in the second frame
    (still, moving) = weigh_changes(clip, LossEmphasis(motion=2.0))[0, 0, 1, 0, [1, 0]]
    assert still == 1 and moving == 1 + 2 * 8  # eight times the average change
    assert weigh_changes(clip, LossEmphasis(light=1.0))[0, 0, :, 0, 0].tolist() == [1, 3, 1]
    assert (weigh_changes(clip, LossEmphasis()) == 1).all()
