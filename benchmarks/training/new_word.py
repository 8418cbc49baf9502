"""Teach the miniature a new thing by a trigger word, as a user would, and measure what it then draws.

python -m benchmarks.training.new_word           # benchmarks/results/new_word.json; some twenty minutes of two cores

A zorb is a purple triangle, or another pair of shape and colour that the miniature's own training never showed. Clips are mp4 files with
captions beside them.
"""

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
from aiprod.training.miniature.judge.reader import read_clip
from aiprod.training.miniature.quality.examiner import NUM_FRAMES, SIZE, Examiner, generate_held_out, summarize
from aiprod.training.miniature.world.scenes import Scene, SceneMix, sample_scene
from aiprod_components.architectures import make_family
from aiprod_components.media.output.encode import encode_chunks
from benchmarks.measuring import RESULTS, circumstances

WORD, PAIR = "zorb", ("triangle", "purple")
CLIPS, NEW_PROMPTS, ORDINARY_PROMPTS = 24, 40, 80


def zorb_scenes(count: int, *, pair: tuple[str, str], seed: int) -> list[Scene]:
    """Sample scenes whose only thing is a zorb."""
    rng, found = random.Random(seed), list[Scene]()
    while len(found) < count:
        scene = sample_scene(rng, mix=SceneMix(pairs="unseen"))
        if (scene.things[0].shape, scene.things[0].colour) == pair:
            found.append(scene)
    return found


def describe(scene: Scene) -> str:
    """Say what the zorb does, and neither its shape nor its colour."""
    thing = scene.things[0]
    speed = "" if thing.motion == "stays still" else f" {thing.speed}"
    return f"a {thing.size} {WORD} {thing.motion}{speed} on a {scene.background} background"


def write_clips(folder: Path, *, pair: tuple[str, str]) -> None:
    folder.mkdir(parents=True)
    for number, scene in enumerate(zorb_scenes(CLIPS, pair=pair, seed=0)):
        frames = render_clips([scene], num_frames=NUM_FRAMES, size=SIZE)
        (folder / f"{number:02}.mp4").write_bytes(encode_chunks([frames], frame_rate=FRAME_RATE))
        (folder / f"{number:02}.txt").write_text(describe(scene))


def train(clips: Path, folder: Path, settings: list[str]) -> dict[str, float]:
    """Run `aiprod train`, and return how long it took."""
    code = "from aiprod.cli.main import app; app()"
    began, before = time.monotonic(), os.times()
    subprocess.run(
        [sys.executable, "-c", code, "train", str(clips), "--trigger", WORD, "--folder", str(folder), *settings],
        check=True,
        env=os.environ | {"XDG_CACHE_HOME": str(folder.parent / "cache")},
    )
    after = os.times()
    cpu = after.children_user + after.children_system - before.children_user - before.children_system
    return {"seconds": round(time.monotonic() - began), "cpu_seconds": round(cpu)}


def draw_zorbs(examiner: Examiner, loras: list[dict[str, Any]], *, pair: tuple[str, str], count: int, word: str = WORD) -> float:
    """Return the share of new prompts whose video shows the shape and the colour of a zorb, which the prompts call `word`."""
    right = 0
    for seed, scene in enumerate(zorb_scenes(count, pair=pair, seed=1)):
        things = read_clip(
            examiner.frames({"prompt": describe(scene).replace(WORD, word), "seed": seed, "loras": loras}), frame_rate=FRAME_RATE
        ).things
        right += bool(things) and (things[0].shape, things[0].colour) == pair
    return round(right / count, 4)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--share", type=float, default=1.0, help="how many of the prompts are tried")
    parser.add_argument("--thing", nargs=2, default=PAIR, metavar=("SHAPE", "COLOUR"), help="what a zorb is")
    parser.add_argument("--folder", type=Path, help="keep clips and run here")
    parser.add_argument("settings", nargs="*", help="fields of the recipe, such as steps=300")
    arguments = parser.parse_args()
    shape, colour = pair = tuple(arguments.thing)
    with tempfile.TemporaryDirectory() as temporary:
        place: Path = arguments.folder or Path(temporary)
        if not (place / "clips").is_dir():
            write_clips(place / "clips", pair=pair)
        taken = train(place / "clips", place / "run", arguments.settings)
        examiner = Examiner(replace(make_family("miniature"), lora_folder=place / "run"))
        with_it, torch_threads = [{"name": WORD, "scale": 1.0}], torch.get_num_threads()
        new, ordinary = (max(round(arguments.share * count), 1) for count in (NEW_PROMPTS, ORDINARY_PROMPTS))
        result: dict[str, Any] = {
            "thing": f"{colour} {shape}",
            "training": taken,
            "evaluation_threads": torch_threads,
            "new_prompts": new,
            "ordinary_prompts": ordinary,
        }
        for name, loras in (("with", with_it), ("without", [])):
            zorbs = draw_zorbs(examiner, loras, pair=pair, count=new)
            plain = summarize(generate_held_out(examiner, count=ordinary, loras=loras))
            result[name] = {"zorbs": zorbs, "legible": plain["attributes_legible"], "right": plain["attributes_right"]}
            sys.stderr.write(json.dumps({name: result[name]}) + "\n")
        result["by_its_own_words"] = draw_zorbs(examiner, [], pair=pair, count=new, word=f"{colour} {shape}")
    sys.stdout.write(json.dumps(result | circumstances("torch"), indent=2) + "\n")
    if arguments.share == 1.0 and pair == PAIR and not arguments.settings:
        (RESULTS / "new_word.json").write_text(json.dumps(result | circumstances("torch"), indent=2) + "\n")


if __name__ == "__main__":
    main()
