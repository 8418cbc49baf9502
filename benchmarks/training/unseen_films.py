"""Train a tiny model on crops of six films by the public command. Measure its VAE and stage 2 on two other films, or its camera LoRAs.

python -m benchmarks.training.unseen_films --films FILMS --folder FOLDER [--measured cameras --settings "refiner.steps=2000"]

`real_film.py` says where the films are. Repeating it resumes. Writes results/unseen_films.json, or with `--measured cameras`
results/cameras.json and docs/unseen_films.png.
"""

import io
import json
import random
import shlex
import sys
from collections.abc import Mapping, Sequence
from itertools import cycle, islice, product
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange
from PIL import Image

from aiprod import VideoGenerator, VideoSettings
from aiprod.training.objectives.backbones import GRID
from aiprod.training.pretrain.camera_moves import MAX_STILL_MOTION, CameraMotion, camera_motion
from aiprod.training.pretrain.encoded import FLOW_STRIDE
from aiprod.training.pretrain.pixels import Frames, half_resolution
from aiprod.training.pretrain.quality import Examiner, measure_similarity
from aiprod_components.architectures import make_family
from aiprod_components.families.base import FLOW_STAGE
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.local import NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.media.frames import resized, to_bytes, to_unit
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.aiprod_v2.linear_code import LinearCode
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.dinov2 import DINOv2
from aiprod_components.stages import make_stage
from benchmarks.measuring import ROOT, read_options, save
from benchmarks.training.new_model import train_tiny
from benchmarks.training.real_film import CPU, HELD_OUT, read_stretched

# Model-labelled.
CAPTIONS = {
    "vtest.avi": "People walk across a path beside a lawn, seen from above",
    "tree.avi": "A tree with green leaves, seen through a window",
    "box.mp4": "A hand moves a yellow box over a table",
    "bikes.mp4": "Bicycles and cars in a city street",
    "bigbuckbunny.mp4": "A cartoon rabbit leaves its burrow on a green hill",
    "cup.mp4": "A hand holds a black cup before a wall",
}
# Move -> how the content of its frames moves.
EXPECTED = {
    "dolly_in": "+outwards",
    "dolly_out": "-outwards",
    "dolly_left": "+right",
    "dolly_right": "-right",
    "jib_up": "+down",
    "jib_down": "-down",
    "static": "still",
}
WIDTH, HEIGHT, NUM_FRAMES, FRAME_RATE = 128, 96, 17, 16.0
CROPS = 120  # of each film
SMALLEST_CROP = 0.35  # of a film's sides
SPANS = 6  # of an unseen film
SHOWN = 8  # videos in the strip
SEEDS = 2  # of each caption and move


def main() -> None:
    options = read_options(__doc__, films="", folder="build/unseen_films", measured="films", settings="")
    films, folder = Path(options.films), Path(options.folder)
    write_crops(films, folder / "clips")
    settings = ["text_encoder=google/flan-t5-small", f"size.num_frames={NUM_FRAMES}", *shlex.split(options.settings)]
    if options.measured == "cameras":
        model = train_tiny(folder, ["--part=cameras", *settings])
        result = "cameras"
        figures = {"cameras": measure_cameras(model, draft=False), "cameras in stage 1": measure_cameras(model, draft=True)}
        draw_strip(model).save(ROOT / "docs/unseen_films.png")
    else:
        model = train_tiny(folder, settings)
        result = "unseen_films"
        figures = {"films": {name: measure_film(model, read_spans(films / name)) for name in HELD_OUT}, "generated": measure_grids(model)}
    sys.stdout.write(json.dumps(figures, indent=2) + "\n")
    save(result, {"settings": options.settings, **figures}, packages=("torch",))


def draw_strip(model: Path) -> Image.Image:
    """Return three frames of each of the first videos for the captions, none of them chosen."""
    with VideoGenerator.from_pretrained(model, device="cpu") as generator:
        captions = islice(cycle(CAPTIONS.values()), SHOWN)
        videos = [decode_video(generator.generate(caption, VideoSettings(seed=seed)).data) for seed, caption in enumerate(captions)]
    return Image.fromarray(rearrange(torch.stack(videos)[:, :: NUM_FRAMES // 2], "b t h w c -> (t h) (b w) c").numpy())


def write_crops(films: Path, folder: Path) -> None:
    """Cut clips of many places and scales, since a model would learn the few whole frames by heart."""
    if len(list(folder.glob("*.txt"))) == CROPS * len(CAPTIONS):
        return
    folder.mkdir(parents=True, exist_ok=True)
    rng = random.Random(0)
    for name, caption in CAPTIONS.items():
        film = read_stretched(films / name, width=3 * WIDTH, height=3 * HEIGHT)
        for number in range(CROPS):
            crop, share = film, rng.uniform(SMALLEST_CROP, 1)
            for axis, length in enumerate((NUM_FRAMES, round(share * film.shape[1]), round(share * film.shape[2]))):
                crop = crop.narrow(axis, rng.randint(0, crop.shape[axis] - length), length)
            file = folder / f"{Path(name).stem}-{number}.mp4"
            file.write_bytes(encode_chunks([resized(crop, height=HEIGHT, width=WIDTH)[None]], frame_rate=FRAME_RATE))
            file.with_suffix(".txt").write_text(caption)


def read_spans(film: Path) -> list[Frames]:
    frames = read_stretched(film, width=WIDTH, height=HEIGHT)
    return [frames[first : first + NUM_FRAMES] for first in torch.linspace(0, len(frames) - NUM_FRAMES, SPANS).int().tolist()]


@torch.inference_mode()
def measure_film(model: Path, spans: Sequence[Frames]) -> dict[str, dict[str, float]]:
    """Compare what the model makes of some spans with the spans, and its texture with that of the VAE's reconstruction."""
    examiner = Examiner(model, device=CPU)
    dino = DINOv2(fetch_folder("facebook/dinov2-small"), device=CPU)
    code = load_model(VideoVAE, VideoVAEConfig, model / "vae").linear
    assert code is not None
    stages = zip(*(examiner.enlarge(span, "", frame_rate=FRAME_RATE) for span in spans), strict=True)
    made: Mapping[str, Sequence[Frames]] = {
        "true": spans,
        "linear code": [to_bytes((code.decode(code.encode(2 * to_unit(span[None]) - 1)) / 2 + 0.5).clamp(0, 1))[0] for span in spans],
        "VAE": [examiner.reconstruct(span, frame_rate=FRAME_RATE) for span in spans],
        **dict(zip(("enlarged", "upsampled", "refined"), stages, strict=True)),
    }

    def features(clips: Sequence[Frames]) -> torch.Tensor:
        return dino.features(resized(torch.cat([clip[4::8] for clip in clips]), height=168, width=224))

    def figures(clips: Sequence[Frames]) -> dict[str, float]:
        return {
            **measure_similarity(torch.cat(list(clips)), torch.cat(list(spans)))._asdict(),
            "texture": texture_energy(clips, code) / texture_energy(made["VAE"], code),
            "finest detail": finest_energy(clips) / finest_energy(made["VAE"]),
            "grid": grid_strength(clips, side=2 * GRID.space if clips is made["enlarged"] else GRID.space),
            "DINOv2 distance": 1 - F.cosine_similarity(features(clips), true_features).mean().item(),
        }

    true_features = features(spans)
    return {name: {key: round(value, 3) for key, value in figures(clips).items()} for name, clips in made.items()}


def texture_energy(clips: Sequence[Frames], code: LinearCode) -> float:
    """Return the energy in the principal components of blocks, without their first eighth."""
    directions = F.normalize(code.basis[:, code.basis.shape[1] // 8 :], dim=0)
    return fmean(((code.blocks_of(2 * to_unit(clip[None]) - 1) - code.centre) @ directions).square().mean().item() for clip in clips)


def measure_grids(model: Path) -> dict[str, float]:
    """Return the mean grid of a generated video for each caption, at each of the two sizes at which the denoiser runs."""
    with VideoGenerator.from_pretrained(model, device="cpu") as generator:

        def grid_of(caption: str, seed: int, *, size: str) -> float:
            settings = VideoSettings(seed=seed, size=size, pipeline="ti2vid_one_stage", output_format="npy")
            return grid_strength([torch.from_numpy(np.load(io.BytesIO(generator.generate(caption, settings).data)))], side=GRID.space)

        sizes = (f"{WIDTH // 2}x{HEIGHT // 2}", f"{WIDTH}x{HEIGHT}")
        return {size: round(fmean(grid_of(text, seed, size=size) for seed, text in enumerate(CAPTIONS.values())), 2) for size in sizes}


def grid_strength(clips: Sequence[Frames], *, side: int) -> float:
    """Return the squared steps between neighbouring columns of two blocks, relative to the steps beside them."""
    around_borders = torch.cat(list(clips)).float()[:, :, side - 2 :].unfold(2, 4, side)
    before, across, after = around_borders.diff().square().flatten(end_dim=-2).mean(dim=0).tolist()
    return 2 * across / (before + after)


def finest_energy(clips: Sequence[Frames]) -> float:
    """Return the energy of what frames lose at half their sides. The edges of blocks count too."""
    return fmean((clip.float() - resized(half_resolution(clip), height=HEIGHT, width=WIDTH)).square().mean().item() for clip in clips)


def measure_cameras(model: Path, *, draft: bool) -> dict[str, Any]:
    """Return for each move how many videos show it in their optical flow, with its LoRA and without any."""
    estimator: Any = make_stage(FLOW_STAGE, make_family("aiprod", weights=str(model)), device=CPU)
    found: dict[str, list[str]] = {move: [] for move in ("none", *EXPECTED)}
    with VideoGenerator.from_pretrained(model, device="cpu") as generator:
        for move, (seed, caption) in product(found, enumerate([*CAPTIONS.values()] * SEEDS)):
            frames = decode_video(generator.generate(caption, VideoSettings(seed=seed, camera=move, draft=draft)).data)
            frames = resized(frames, height=HEIGHT, width=WIDTH)
            flow = estimator.flow_of(frames[None, ::FLOW_STRIDE], both_ways=False, progress=NoProgress())
            found[move].append(direction_of(camera_motion(flow.forward[0])))
    return {
        move: {"videos": len(found[move]), "with": found[move].count(expected), "without": found["none"].count(expected)}
        for move, expected in EXPECTED.items()
    }


def direction_of(motion: CameraMotion) -> str:
    name, distance = max(motion._asdict().items(), key=lambda item: abs(item[1]))
    return "still" if abs(distance) <= MAX_STILL_MOTION else f"{'+' if distance > 0 else '-'}{name}"


if __name__ == "__main__":
    main()
