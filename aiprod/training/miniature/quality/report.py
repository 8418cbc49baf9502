"""Measure the quality of the miniature (the demo model) with its shipped weights.

The metrics go to docs/quality.json. Some videos are also drawn as contact sheets (rows of frames), which docs/quality.md shows.

Usage: python -m aiprod.training.miniature.quality.report [--count 100] [--only NAME ...]

`python -m benchmarks.page` then puts the metrics into the benchmarks' page; `make quality` does both.
"""

import argparse
import hashlib
import json
import sys
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import torch
from einops import rearrange
from PIL import Image, ImageDraw

from aiprod.training.miniature.quality.audio import audio_reconstruction, audio_sync
from aiprod.training.miniature.quality.cameras import measure_cameras, measure_patterns
from aiprod.training.miniature.quality.controls import measure_controls, measure_paths
from aiprod.training.miniature.quality.drafts import measure_best_of, measure_choices, measure_distances
from aiprod.training.miniature.quality.examiner import (
    Examiner,
    JudgedVideo,
    Metrics,
    generate_held_out,
    measure_image_to_video,
    measure_reconstruction,
    measure_refinement,
    summarize,
)
from aiprod.training.miniature.quality.page import render_sheets, sheet_files
from aiprod.training.miniature.quality.pipelines import flow_errors, measure_canny, measure_chained, measure_keyframes, measure_upsamplers
from aiprod.training.miniature.quality.sampling import guider_table, language_table, sampler_table, schedule_table
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.architectures import make_family
from aiprod_components.files.presence import is_file
from aiprod_components.miniature import SHIPPED_WEIGHTS

# docs/quality.json records a hash of the weights, to detect outdated metrics. The hash leaves out these networks, which
# do not influence the frames of plain text-to-video.
UNHASHED_NETWORKS = {"controls", "flow", "depth", "detail", "pose", "preview", "raft", "reward", "audio_vae", "sound_stream", "vocoder"}
SHEET_FRAMES = 9  # frames of a video on its contact sheet
DOCS = Path(__file__).parents[4] / "docs"


def measure_prompt_following(examiner: Examiner, *, count: int, **fields: Any) -> tuple[Metrics, list[JudgedVideo]]:
    """Generate a video for each of `count` held-out scenes, and measure how well the videos follow their prompts.

    `examiner` generates and judges the videos. `fields` are added to each request, except `mix`, which selects the kind of scenes.
    """
    samples = generate_held_out(examiner, count=count, **fields)
    return summarize(samples), samples


# Each measure by name: (divisor, function). The function is run on `--count` / divisor clips, so a divisor of 4 means
# a quarter of the clips. It returns metrics, and some functions also return their videos, for contact sheets.
MEASURES: dict[str, tuple[int, Callable[..., Metrics | tuple[Metrics, list[JudgedVideo]]]]] = {
    "reconstruction": (1, measure_reconstruction),
    "english": (1, measure_prompt_following),
    "unseen_combinations": (2, partial(measure_prompt_following, mix=SceneMix(pairs="unseen"))),
    "two_objects": (2, partial(measure_prompt_following, mix=SceneMix(two_objects=1.0))),
    "patterns": (2, measure_patterns),
    "distilled": (1, partial(measure_prompt_following, pipeline="distilled")),
    "eight_steps": (2, partial(measure_prompt_following, num_inference_steps=8)),
    "one_stage": (4, partial(measure_prompt_following, pipeline="ti2vid_one_stage")),
    "best_of": (1, measure_best_of),
    "choices": (1, measure_choices),
    "distances": (1, measure_distances),
    "refinement": (2, measure_refinement),
    "image_to_video": (4, measure_image_to_video),
    "keyframes": (4, measure_keyframes),
    "canny": (4, measure_canny),
    "paths": (2, measure_paths),
    "controls": (4, measure_controls),
    "cameras": (2, measure_cameras),
    "chained": (8, measure_chained),
    "audio_vae": (1, audio_reconstruction),
    "sound": (2, audio_sync),
    "samplers": (5, sampler_table),
    "schedulers": (5, schedule_table),
    "guiders": (5, guider_table),
    "upsamplers": (4, measure_upsamplers),
    "optical_flow": (5, flow_errors),
    "languages": (5, language_table),
}


def contact_sheet(sample: JudgedVideo) -> Image.Image:
    """Draw nine frames in a row, below the prompt and what the judge missed."""
    picked = sample.frames[:: len(sample.frames) // (SHEET_FRAMES - 1)][:SHEET_FRAMES]
    row = Image.fromarray(rearrange(picked, "t h w c -> h (t w) c").contiguous().numpy())
    sheet = Image.new("RGB", (row.width, row.height + 30), "white")
    sheet.paste(row, (0, 30))
    missed = [slot for slot, right in sample.right.items() if not right]
    mistakes = "missed " + ", ".join(missed) if missed else "all right"
    verdict = f"judge: {sample.refused or mistakes}"
    ImageDraw.Draw(sheet).text((4, 2), f"{sample.caption.text}\n{verdict}", fill="black")
    return sheet


def digest_of_weights() -> str:
    """Hash all shipped weights that influence the frames."""
    digest = hashlib.sha256()
    for file in sorted(SHIPPED_WEIGHTS.rglob("*.safetensors")):
        if file.stem not in UNHASHED_NETWORKS and not file.stem.startswith(("camera_", "patterns")):
            digest.update(file.name.encode() + file.read_bytes())
    return digest.hexdigest()[:12]


def write_report(names: Iterable[str], *, count: int, folder: Path) -> None:
    """Take these measures again, keep the others of the same weights, and write the figures and the page of contact sheets."""
    images = folder / "quality"
    record = folder / "quality.json"
    weights = digest_of_weights()
    images.mkdir(parents=True, exist_ok=True)
    figures: Metrics = json.loads(record.read_text()) if is_file(record) else {}
    if figures.get("weights") != weights:
        figures = {"weights": weights}
    figures["date"] = datetime.now(UTC).date().isoformat()
    examiner = Examiner(make_family("miniature"))
    for name in names:
        part, measure = MEASURES[name]
        found = measure(examiner, count=max(count // part, 1))
        figures[name], samples = found if isinstance(found, tuple) else (found, [])
        for file, sample in zip(sheet_files(name), samples, strict=False):
            contact_sheet(sample).save(images / file)
        sys.stdout.write(f"{name} {json.dumps(figures[name])}\n")
        record.write_text(json.dumps(figures, indent=2) + "\n")
    (folder / "quality.md").write_text(render_sheets(figures))


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m aiprod.training.miniature.quality.report", description="Measure the miniature; write docs/quality.*"
    )
    parser.add_argument("--count", type=int, default=100, help="clips of the largest measure; the others take a fraction of it")
    parser.add_argument("--only", nargs="*", choices=MEASURES, default=list(MEASURES), help="measure these again, keep the rest")
    parser.add_argument("--threads", type=int, default=2)
    arguments = parser.parse_args()
    torch.set_num_threads(arguments.threads)
    write_report(arguments.only, count=arguments.count, folder=DOCS)


if __name__ == "__main__":
    main()
