"""Train a new model on rendered clips by the public command, and let the judge read its videos for prompts that it has never seen.

python -m benchmarks.training.generalisation --folder FOLDER [--seed 0 --prompts 200 --withheld development --settings "complex.steps=9000"]

Repeating it resumes. Tune with `--withheld development`. Only `--withheld final`, which has other pairs, another phrasing and other seeds,
writes results/generalisation_seed_N.json, and for seed 0 docs/generalisation.png.
"""

import json
import random
import re
import shlex
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, product
from pathlib import Path
from statistics import fmean
from typing import Any

import torch
from einops import rearrange
from PIL import Image

from aiprod import VideoGenerator, VideoSettings
from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
from aiprod.training.miniature.judge.reader import ClipReading, read_clip, score
from aiprod.training.miniature.world.captions import Caption, write_caption
from aiprod.training.miniature.world.scenes import HELD_OUT_PAIRS, SHAPES, Scene, SceneMix, sample_scene
from aiprod.training.pretrain.pixels import Frames
from aiprod.training.pretrain.quality import Examiner
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.miniature.palette import COLOURS
from aiprod_components.models.aiprod_v2.published_encoder import SUGGESTED_MODEL
from aiprod_components.models.text.languages import languages
from benchmarks.measuring import ROOT, read_options, save
from benchmarks.training.new_model import train_tiny

Pair = tuple[str, str]  # a shape and its colour


@dataclass(frozen=True)
class Withheld:
    """Pairs that no clip shows, and the words of a phrasing that no caption has."""

    pairs: Collection[Pair]
    phrasing: str


WITHHELD = {
    "development": Withheld(HELD_OUT_PAIRS, "we see"),
    "final": Withheld(tuple(zip(SHAPES, ("yellow", "blue", "red", "pink", "white", "green"), strict=True)), "background with"),
}
SEEN_PAIRS = set(product(SHAPES, COLOURS)).difference(*(each.pairs for each in WITHHELD.values()))
JUDGED = ("shape", "colour", "motion")
STATED = (*JUDGED, "background")
CLIPS = 3000
CAPTIONS = 2  # of a clip
SIDE = 128
NUM_FRAMES = 17
SHOWN = 8  # videos in the strip


def main() -> None:
    options = read_options(__doc__, folder="build/generalisation", seed=0, prompts=200, withheld="development", settings="")
    folder = Path(options.folder)
    clips = training_clips()
    write_clips(clips, folder / "clips")
    own = [
        "--part=distilled",
        f"seed={options.seed}",
        f"text_encoder={SUGGESTED_MODEL}",
        f"size.width={SIDE}",
        f"size.height={SIDE}",
        f"size.num_frames={NUM_FRAMES}",
    ]
    model = train_tiny(folder, [*own, *shlex.split(options.settings)])
    figures, strip = measure(model, clips, withheld=options.withheld, count=options.prompts)
    sys.stdout.write(json.dumps(figures, indent=2) + "\n")
    strip.save(folder / "strip.png")
    if options.withheld == "final":
        result = {"prompts": options.prompts, "settings": options.settings, **figures}
        save(f"generalisation_seed_{options.seed}", result, packages=("torch",))
        if options.seed == 0:
            strip.save(ROOT / "docs/generalisation.png")  # afterwards, or the result would note uncommitted changes


def draw_scene(pairs: Collection[Pair], rng: random.Random) -> Scene:
    """Draw one big and quick thing. Stage 1 has too few pixels for the shape of a small one, and a slow one hardly moves in a second."""
    while True:
        scene = sample_scene(rng, mix=SceneMix(pairs="all"))
        (thing,) = scene.things
        if (thing.shape, thing.colour) in pairs and (thing.size, thing.speed) == ("big", "quickly"):
            return scene


def describe(scene: Scene, rng: random.Random, *, language: str = "en", phrasing: str = "") -> Caption:
    while True:
        caption = write_caption(scene, language=language, rng=rng, phrasings="held_out" if phrasing else "seen", slots=STATED)
        if phrasing in caption.text.lower():
            return caption


def training_clips(count: int = CLIPS) -> list[tuple[Scene, list[str]]]:
    rng = random.Random("training")
    scenes = (draw_scene(SEEN_PAIRS, rng) for _ in range(count))
    return [(scene, [describe(scene, rng).text for _ in range(CAPTIONS)]) for scene in scenes]


def render(scene: Scene) -> Frames:
    return render_clips([scene], num_frames=NUM_FRAMES, size=SIDE)[0]


def write_clips(clips: Sequence[tuple[Scene, list[str]]], folder: Path) -> None:
    if (table := folder / "metadata.jsonl").is_file():
        return
    folder.mkdir(parents=True, exist_ok=True)
    for number, (scene, _) in enumerate(clips):
        (folder / f"{number}.mp4").write_bytes(encode_chunks([render(scene)[None]], frame_rate=FRAME_RATE))
    rows = ({"video": f"{number}.mp4", "captions": captions} for number, (_, captions) in enumerate(clips))
    table.write_text("".join(f"{json.dumps(row)}\n" for row in rows))


def measure(model: Path, clips: Sequence[tuple[Scene, list[str]]], *, withheld: str, count: int) -> tuple[dict[str, Any], Image.Image]:
    """Return the scores of each kind of prompt and of their baselines, and a strip of the first videos of withheld pairs."""
    rng = random.Random(withheld)
    seen, unseen = ([draw_scene(pairs, rng) for _ in range(count)] for pairs in (SEEN_PAIRS, WITHHELD[withheld].pairs))
    others = [code for code in languages() if code != "en"]
    prompts = {
        "seen": [describe(scene, rng) for scene in seen],
        "withheld": [describe(scene, rng, phrasing=WITHHELD[withheld].phrasing) for scene in unseen],
        "other languages": [describe(scene, rng, language=code) for scene, code in zip(seen, cycle(others))],
    }
    videos = {name: list(generate(model, captions, first_seed=rng.getrandbits(30))) for name, captions in prompts.items()}
    prompts["seen, distilled"] = prompts["seen"]
    videos["seen, distilled"] = list(generate(model, prompts["seen"], first_seed=rng.getrandbits(30), pipeline="distilled"))
    readings = {name: list(map(read, made)) for name, made in videos.items()}
    examiner = Examiner(model, device=torch.device("cpu"))
    reconstructed = [read(examiner.reconstruct(render(scene), frame_rate=FRAME_RATE)) for scene in seen]
    retrieved = [read(render(nearest_scene(caption.text, clips))) for caption in prompts["withheld"]]
    scores = {
        "VAE reconstructions": scores_of(reconstructed, prompts["seen"]),
        **{name: scores_of(readings[name], prompts[name]) for name in prompts},
        "nearest caption's clip": scores_of(retrieved, prompts["withheld"]),
        "shuffled prompts": scores_of(readings["seen"][1:], prompts["seen"][:-1]),
    }
    turns = {code: slice(first, None, len(others)) for first, code in enumerate(others[:count])}
    by_language = {code: scores_of(readings["other languages"][own], prompts["other languages"][own]) for code, own in turns.items()}
    strip = rearrange(torch.stack(videos["withheld"][:SHOWN])[:, :: NUM_FRAMES // 2], "b t h w c -> (t h) (b w) c")
    shown = [caption.text for caption in prompts["withheld"][:SHOWN]]
    return {"scores": scores, "by language": by_language, "strip": shown}, Image.fromarray(strip.numpy())


def generate(model: Path, captions: Sequence[Caption], *, first_seed: int, pipeline: str | None = None) -> Iterator[Frames]:
    with VideoGenerator.from_pretrained(model, device="cpu") as generator:
        for seed, caption in enumerate(captions, first_seed):
            yield decode_video(generator.generate(caption.text, VideoSettings(seed=seed, pipeline=pipeline)).data)


def read(frames: Frames) -> ClipReading:
    return read_clip(frames, frame_rate=FRAME_RATE)


def nearest_scene(prompt: str, clips: Sequence[tuple[Scene, list[str]]]) -> Scene:
    """Return what a model that only remembers would show: the clip whose caption shares the most words."""
    words = _words(prompt)
    return max(clips, key=lambda clip: max(len(words & _words(caption)) for caption in clip[1]))[0]


def _words(text: str) -> set[str]:
    return set(re.findall(r"\w+", text.lower()))


def scores_of(readings: Sequence[ClipReading], captions: Sequence[Caption]) -> Mapping[str, float]:
    """Return the share of videos that show each attribute, all three, and all three so cleanly that the judge finds no fault."""
    rows = list[dict[str, bool]]()
    for reading, caption in zip(readings, captions, strict=True):
        right = score(replace(reading, refused=None), {slot: caption.attributes[slot] for slot in JUDGED})
        rows.append({**right, "all three": all(right.values()), "and clean": all(right.values()) and reading.refused is None})
    return {name: round(fmean(row[name] for row in rows), 3) for name in rows[0]}


if __name__ == "__main__":
    main()
