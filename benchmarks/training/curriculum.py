"""Train a new denoiser for the miniature through the five phases of the curriculum, and measure it after each.

python -m benchmarks.training.curriculum [--steps 40] [--clips 12]      # benchmarks/results/curriculum.json
python -m benchmarks.training.curriculum --run RUN --films FOLDER       # benchmarks/results/real_film.json

The recipe is examples/training/curriculum.yaml with smaller batches, and each phase has mp4 files of its own part of the
miniature's world. Measured is the error of the velocity on held-out clips of all phases, always with the same noise and without `stress`.

With `--run`, a whole model that was trained on real film is measured instead (`real_film.py`).
"""

import os
import random
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any, cast

import torch
import yaml

from aiprod.training.data.cache import Cache, Example, default_cache
from aiprod.training.data.check import check_clips
from aiprod.training.data.rows import read_rows
from aiprod.training.engine.adapters import Adapters
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.finetune.phases import plan_phases
from aiprod.training.finetune.planner import make_recipe
from aiprod.training.finetune.recipe import TuningRecipe, open_family
from aiprod.training.finetune.run import train_run
from aiprod.training.hooks import hooks_of, layer_pattern
from aiprod.training.miniature.dataset import FIRST_HELD_OUT_SEED, FRAME_RATE, render_clips, scenes_from_seeds
from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.pretrain.planner import plan_model
from aiprod_components.architectures import make_family
from aiprod_components.families.training import Placement
from aiprod_components.lora.files import read_lora
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.checkpoint import save_model
from aiprod_components.values import VideoShape
from benchmarks.measuring import ROOT, read_options, save
from benchmarks.training.real_film import measure_run

CURRICULUM = ROOT / "examples/training/curriculum.yaml"
# Phase -> what its clips show, as far as this world has it.
SHOWN = {
    "simple": SceneMix(motions=("stays still",)),
    "compound": SceneMix(two_objects=1),
    "complex": SceneMix(cameras=1, patterns=1),
    "edge-cases": SceneMix(pairs="unseen", cameras=1),
    "refinement": SceneMix(),
}
VIDEO, CPU = VideoShape(9, 64, 64, FRAME_RATE), torch.device("cpu")
WISHES = {"size": {"num_frames": VIDEO.num_frames}, "samples": {"count": 0}, "device": "cpu", "precision": "float32", "threads": 1}
BATCHES = (8, 6, 4, 4, 2)
HELD_OUT, NOISES = 4, 2  # clips of each phase, and draws of noise for each


class Unwatched:
    def say(self, text: str) -> None:
        pass

    def warn(self, text: str) -> None:
        pass

    @contextmanager
    def progress_bar(self, what: str, total: int) -> Iterator[Callable[[int], None]]:
        yield lambda done: None


def main() -> None:
    options = read_options(__doc__, steps=40, clips=12, run="", films="")
    if options.run:
        run = plan_model(Path(options.run), {}, parts=(), folder=None, watcher=Unwatched())
        save("real_film", measure_run(run, Path(options.films)), packages=("torch",))
        return
    rows = list[dict[str, Any]]()
    with TemporaryDirectory() as place:
        os.environ.update(XDG_CACHE_HOME=f"{place}/cache", AIPROD_DATA=f"{place}/data")  # the user's servers must not find this LoRA
        for row in measure(Path(place), steps=options.steps, clips=options.clips):
            sys.stdout.write(f"{row}\n")
            rows.append(row)
    save("curriculum", {"steps": options.steps, "clips": options.clips, "held_out_clips": HELD_OUT, "phases": rows}, packages=("torch",))


def measure(place: Path, *, steps: int, clips: int) -> Iterator[dict[str, Any]]:
    """Yield the errors of the untrained denoiser, of the result of each phase, and of the shipped denoiser."""
    held_out = {name: encode_held_out(place / "held-out" / name, mix) for name, mix in SHOWN.items()}
    runs = plan_phases(write_curriculum(place, clips=clips), WISHES | {"steps": steps}, folder=place / "run", watcher=Unwatched())
    for number, (name, run) in enumerate(zip(SHOWN, runs, strict=True)):
        recipe = run.recipe
        if number == 0:
            yield {"phase": "untrained", "errors": errors_of(held_out, denoiser=recipe.weights)}
        began = time.process_time()
        result = train_run(run, watcher=Unwatched())
        seconds = round(time.process_time() - began)
        if recipe.kind == "full":
            errors = errors_of(held_out, denoiser=str(result))
        else:
            errors = errors_of(held_out, denoiser=recipe.denoiser, lora=(recipe, result))
        settings = recipe.model_dump(include={"kind", "batch", "learning_rate", "stress"})
        yield {"phase": name, **settings, "cpu_seconds": seconds, "errors": errors}
    yield {"phase": "shipped", "errors": errors_of(held_out, denoiser=None)}


def write_curriculum(place: Path, *, clips: int) -> Path:
    """Write the curriculum at the miniature's size, its clips, and a folder of weights whose denoiser has learnt nothing."""
    family = make_family("miniature")
    shipped, weights = family.weights, place / "weights"
    assert shipped is not None
    weights.mkdir()
    for file in (*shipped.glob("vae.*"), *shipped.glob("text_encoder.*")):
        (weights / file.name).symlink_to(file)
    config = cast(HybridBackbone, family.load("denoiser")).config
    torch.manual_seed(0)
    save_model(HybridBackbone(config), weights / "denoiser")
    content = yaml.safe_load(CURRICULUM.read_text()) | {"model": "miniature", "weights": str(weights)}
    del content["size"]
    for number, phase in enumerate(content["phases"]):
        folder = place / phase["data"]
        write_clips(folder, SHOWN[phase["name"]], range(number * clips, (number + 1) * clips))
        phase.update(data=str(folder), batch=BATCHES[number])
    file = place / CURRICULUM.name
    file.write_text(yaml.safe_dump(content))
    return file


def write_clips(folder: Path, mix: SceneMix, seeds: range) -> None:
    folder.mkdir(parents=True)
    for seed, scene in zip(seeds, scenes_from_seeds(seeds, mix=mix), strict=True):
        frames = render_clips([scene], num_frames=VIDEO.num_frames, size=VIDEO.height)
        (folder / f"{seed}.mp4").write_bytes(encode_chunks([frames], frame_rate=FRAME_RATE))
        (folder / f"{seed}.txt").write_text(write_caption(scene, language="en", rng=random.Random(seed)).text)


def encode_held_out(folder: Path, mix: SceneMix) -> list[Example]:
    write_clips(folder, mix, range(FIRST_HELD_OUT_SEED, FIRST_HELD_OUT_SEED + HELD_OUT))
    cache = Cache(default_cache(), make_family("miniature"), device=CPU)
    return cache.encode_clips(check_clips(read_rows(folder), [VIDEO]), watch=lambda done: None)


@torch.no_grad()
def errors_of(
    held_out: Mapping[str, Sequence[Example]], *, denoiser: str | None, lora: tuple[TuningRecipe, Path] | None = None
) -> dict[str, float]:
    """Return the mean error on the clips of each phase. `denoiser` is a folder (None: the shipped one), `lora` a file with its recipe."""
    plain = {"data": "held-out", "denoiser": denoiser, "caption_dropout": 0, "given": {"first_frame": 0}}
    recipe = make_recipe(WISHES | plain, make_family("miniature"))
    family, everything = open_family(recipe), [example for examples in held_out.values() for example in examples]
    network = hooks_of(family).network(family, Placement(CPU))
    if lora is not None:
        trained, file = lora
        Adapters(network.module, modules=layer_pattern(trained.layers, family), rank=trained.rank).set_lora(read_lora(file))
    prompts = Cache(default_cache(), family, device=CPU).encode_texts((each.caption for each in everything), watch=lambda done: None)
    flow = FlowLoss(recipe, family, network, everything, prompts)
    return {
        name: round(fmean(flow.errors_of(examples, random.Random(seed)).each.mean().item() for seed in range(NOISES)), 3)
        for name, examples in held_out.items()
    }


if __name__ == "__main__":
    main()
