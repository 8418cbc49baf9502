"""Write report.html, which shows the user the metrics, loss curves and sample videos of a pretraining run.

A run trains the model part by part. A part is a network such as the VAE, or one phase of the denoiser's training.
"""

from html import escape
from pathlib import Path

from aiprod.training.data.files import printable_name
from aiprod.training.engine.loop import LOG_FILE, read_log
from aiprod.training.finetune.report import PAGE, curve_html, save_report, video_html
from aiprod.training.pretrain.caption_gain import NOISE_LEVEL, first_judged_step, learning_warning, read_caption_gains
from aiprod.training.pretrain.parts import PARTS, PHASES
from aiprod.training.pretrain.planner import ModelRun
from aiprod.training.pretrain.progress import SAMPLES_FOLDER
from aiprod.training.pretrain.quality import Quality
from aiprod.training.pretrain.stage_2 import read_comparison
from aiprod.training.pretrain.tables import Table, parts_table, quality_table, stage_2_table, vae_table

# The subfolders of sample videos, each with its label in the report.
VIDEOS = {"true": "the held-out clip", "decoded": "through the VAE", "made": "made for its caption"}
MAX_SHOWN = 8  # max number of held-out captions whose final videos are shown


def write_report(run: ModelRun, quality: Quality | None = None) -> None:
    """Write the report. Until all parts are trained, `quality` is None, and the VAE's metrics are shown in its place."""
    recipe, progress = run.recipe, run.progress
    vae_metrics = vae_table(progress.result_of("vae")) if progress.has_ended("vae") else []
    tables = [vae_metrics if quality is None else quality_table(quality), parts_table(run)]
    # A part may be trained in several rounds, each with its own folder. This maps each such folder to its title.
    rounds = {
        folder: PARTS[part].title if number == 1 else f"{PARTS[part].title}, round {number}"
        for part in recipe.trained_parts
        for number, folder in enumerate(progress.folders_of(part), 1)
    }
    samples = [_round_samples(folder, title, below=run.folder) for folder, title in rounds.items()]
    curves = [_curves(folder, title) for folder, title in rounds.items()]
    page = PAGE.format(
        title=escape(printable_name(run.output.name)),
        summary=escape(f"{recipe.preset.model.title}, {recipe.video.describe()}, from {printable_name(recipe.data)}"),
        # `filter` drops the table of metrics while that table is empty, which it is until the VAE is trained.
        curves="\n".join([_caption_gain(run), *map(_html, filter(None, tables)), _stage_2(run), *curves]),
        samples="\n".join(["" if quality is None else _final_samples(run), *samples]),
    )
    save_report(page, run.folder)


def _html(table: Table) -> str:
    head, *rows = table
    lines = ["".join(f"<th>{escape(cell)}" for cell in head), *("".join(f"<td>{escape(cell)}" for cell in row) for row in rows)]
    return "<table>" + "".join(f"<tr>{line}" for line in lines) + "</table>"


def _caption_gain(run: ModelRun) -> str:
    """Return the HTML that says whether the denoiser follows captions, with the curve of all phases."""
    gains = read_caption_gains(run.progress)
    if not gains:
        reason = "It is measured while the denoiser trains, on clips whose captions differ."
        return f"<p>There is no caption gain to show. {reason}</p>" if any(map(run.progress.has_ended, PHASES)) else ""
    last = gains[-1]
    sentences = [
        f"Caption gain after {last.step} steps: {last.describe()}.",
        f"That is how much lower the error on held-out clips is with their own captions than with others, at noise level {NOISE_LEVEL}.",
    ]
    if last.step < (judged := first_judged_step(run.recipe)):
        sentences.append(f"It may stay near zero until step {judged}.")
    warning = learning_warning(last, run.recipe)
    alert = "" if warning is None else f'<p role="alert"><strong>Warning: {escape(warning)}.</strong></p>'
    curve = curve_html("caption gain in %, all phases", [(each.step, 100 * each.gain) for each in gains])
    return f"{alert}<p>{escape(' '.join(sentences))}</p>{curve}"


def _stage_2(run: ModelRun) -> str:
    comparison = read_comparison(run.recipe, run.progress)
    return "" if comparison is None else f"<p>Stage 2 {escape(comparison.describe())}.</p>{_html(stage_2_table(comparison))}"


def _curves(folder: Path, title: str) -> str:
    records = read_log(folder / LOG_FILE)
    names = dict.fromkeys(name for record in records for name in record if name == "loss" or name.startswith("held_out"))
    points = {name: {record["step"]: record[name] for record in records if name in record} for name in names}
    return "".join(curve_html(f"{title}, {name.replace('_', ' ')}", list(points[name].items())) for name in names)


def _round_samples(folder: Path, title: str, *, below: Path) -> str:
    """Return the HTML for the sample videos of a round, with one row for each held-out clip.

    A row shows the VAE's reconstruction, or the videos that the denoiser made at several training steps.
    The links are relative to the folder `below`, which holds the report.
    """
    rows: dict[str, list[Path]] = {}
    for file in sorted(
        (folder / SAMPLES_FOLDER).glob("*/*.mp4"), key=lambda file: (file.stem, file.parent.name != "true", file.parent.name)
    ):
        rows.setdefault(file.stem, []).append(file)
    shown = [f"<h2>{escape(title)}</h2>"] if rows else []
    for files in rows.values():
        caption = files[-1].with_suffix(".txt")
        text = caption.read_text(encoding="utf-8") if caption.is_file() else ""
        shown.append(f"<p>{escape(text)}</p>")
        shown += (video_html(file.relative_to(below), _name_of(file.parent.name)) for file in files)
    return "\n".join(shown)


def _name_of(samples: str) -> str:
    return VIDEOS.get(samples) or f"step {samples.lstrip('0')}"


def _final_samples(run: ModelRun) -> str:
    rows = list[str]()
    for caption in sorted((run.folder / SAMPLES_FOLDER / "made").glob("*.txt"))[:MAX_SHOWN]:
        videos = "".join(video_html(Path(SAMPLES_FOLDER, kind, f"{caption.stem}.mp4"), title) for kind, title in VIDEOS.items())
        rows.append(f"<h2>{escape(caption.read_text(encoding='utf-8'))}</h2>\n{videos}")
    return "\n".join(rows)
