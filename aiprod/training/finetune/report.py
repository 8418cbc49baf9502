"""Write a fine-tuning run's report.html.

The report plots curves from the run's log. For each sample prompt, it shows the video without the LoRA, and the videos
that were sampled during training.
"""

import re
from collections.abc import Sequence
from html import escape
from pathlib import Path

from aiprod.training.data.files import printable_name
from aiprod.training.engine.loop import LOG_FILE, read_log
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod.training.finetune.samples import SAMPLES_FOLDER, WITHOUT_LORA_FOLDER, prompt_of
from aiprod_components.files.user_files import CHECKSUM_PREFIX, is_foreign, numbered, with_checksum, write_file

REPORT = "report.html"
# The log's metrics that are plotted, with their titles.
CURVES = {"loss": "error of the velocity", "gradient_norm": "length of the gradient", "seconds": "seconds of a step"}
WIDTH, HEIGHT = 360, 120  # size of a plot, in pixels
PAGE = """<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><meta name="color-scheme" content="light dark">
<title>{title}</title>
<style>
body {{ font: 15px/1.5 system-ui, sans-serif; margin: 2rem auto; max-width: 72rem; padding: 0 1rem }}
figure {{ display: inline-block; margin: 0 1.5rem 1rem 0; vertical-align: top }}
figcaption {{ color: GrayText; font-size: 13px }}
polyline {{ fill: none; stroke: currentColor; stroke-width: 1.5 }}
table {{ border-collapse: collapse; margin-bottom: 1.5rem }}
th, td {{ padding: 0.1rem 1.5rem 0.1rem 0; text-align: left }}
video {{ border-radius: 4px; height: 128px; image-rendering: pixelated }}
</style>
<h1>{title}</h1>
<p>{summary}</p>
{curves}
{samples}
</html>
"""


def write_report(recipe: TuningRecipe, prompts: Sequence[str], *, folder: Path, experts: Sequence[str] = ("",)) -> None:
    """Write the report for the run's current state.

    `experts` has a label for each denoiser that is trained. Some models, such as Wan 2.2, have two denoisers for different
    noise levels. The label names the subfolder with that denoiser's log. A model with one denoiser has the label "".
    """
    # Each denoiser's log, keyed by the prefix of its texts in the report: "high_noise: ", or "" for a model's only denoiser.
    logs = {f"{label}: " if label else "": read_log(folder / label / LOG_FILE) for label in experts}
    progress = list[str]()
    for label, records in logs.items():
        last_step = max((record["step"] for record in records), default=0)
        progress.append(f"{label}step {last_step} of {recipe.steps}")
    summary = f"{recipe.kind} for {recipe.model}, {', '.join(progress)}, from {printable_name(recipe.data)}"
    curves = "\n".join(
        curve_html(label + title, [(record["step"], record[name]) for record in records if name in record])
        for label, records in logs.items()
        for name, title in CURVES.items()
    )
    samples = "\n".join(_samples_html(number, prompt, folder=folder) for number, prompt in enumerate(prompts, 1))
    page = PAGE.format(title=escape(recipe.name), summary=escape(summary), curves=curves, samples=samples)
    save_report(page, folder)


def report_path(folder: Path) -> Path:
    """Return the path for a run's report: report.html, or a numbered name if the user has edited that file."""
    return next(file for file in numbered(folder / REPORT) if not is_foreign(file) or _lacks_only_checksum(file))


def save_report(page: str, folder: Path) -> None:
    file = report_path(folder)
    write_file(file, with_checksum(page, file))


def _lacks_only_checksum(file: Path) -> bool:
    """Return whether a file is the report of a release that wrote none."""
    text = file.read_bytes().decode(errors="replace") if file.is_file() else ""
    return text.startswith(PAGE.partition("{")[0]) and text.endswith("</html>\n") and CHECKSUM_PREFIX not in text


def curve_html(title: str, points: Sequence[tuple[int, float]]) -> str:
    """Return a figure that shows values by step; nothing for fewer than two."""
    if len(points) < 2:
        return ""
    first, last = (points[0][0], points[-1][0])
    values = [value for _, value in points]
    low = min(values)
    span = (max(values) - min(values)) or 1.0
    places = " ".join(
        f"{(step - first) / (last - first) * WIDTH:.1f},{HEIGHT - (value - low) / span * HEIGHT:.1f}" for step, value in points
    )
    caption = f"{title}: {values[0]:.3g} to {values[-1]:.3g}, steps {first} to {last}"
    return (
        f'<figure><svg viewBox="-2 -2 {WIDTH + 4} {HEIGHT + 4}" width="{WIDTH}" role="img" aria-label="{escape(caption)}">'
        f'<polyline points="{places}"/></svg><figcaption>{escape(caption)}</figcaption></figure>'
    )


def video_html(file: Path, title: str) -> str:
    """Return a figure that plays a file, which is named from the report's folder."""
    player = f'<video src="{escape(file.as_posix())}" autoplay loop muted playsinline controls></video>'
    return f"<figure>{player}<figcaption>{escape(title)}</figcaption></figure>"


def _samples_html(number: int, prompt: str, *, folder: Path) -> str:
    """Show a prompt's videos: without the LoRA first, then by step."""
    files = (file for file in (folder / SAMPLES_FOLDER).glob(f"*/{number}.mp4") if prompt_of(file) == prompt)
    made = sorted(files, key=lambda file: (file.parent.name != WITHOUT_LORA_FOLDER, file.parent.name))
    shown = "".join(video_html(file.relative_to(folder), _title(file.parent.name)) for file in made)
    return f"<h2>{escape(prompt)}</h2>\n{shown}" if made else ""


def _title(samples: str) -> str:
    return re.sub(r"0*(\d+)$", r"step \1", samples).replace("-", ", ")
