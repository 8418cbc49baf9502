"""Build the tables that both a pretraining run's report and its model card show.

A table is a list of rows of text, and its first row is the header. A "span" is a piece of a clip, of the length that the
model generates.
"""

from aiprod.training.pretrain.parts import PARTS
from aiprod.training.pretrain.planner import ModelRun
from aiprod.training.pretrain.progress import Result
from aiprod.training.pretrain.quality import Quality, Similarity
from aiprod.training.pretrain.stage_2 import Comparison

Table = list[tuple[str, ...]]

# The quality goals in AIPROD v2's specification. SSIM and LPIPS rate the VAE's reconstructions, and FVD rates generated videos.
SSIM_GOAL = 0.98
LPIPS_GOAL = 0.08
FVD_GOAL = 30


def quality_table(quality: Quality) -> Table:
    """Return the finished model's metrics beside their goals."""
    lpips = "not measured: alexnet=FILE names its weights" if quality.lpips is None else f"{quality.lpips:.3f}"
    fvd = "not measured: i3d=FILE names its weights" if quality.fvd is None else f"{quality.fvd:.1f}"
    return [
        (f"on {quality.spans} held-out spans", "measured", "goal"),
        ("the VAE", quality.vae.describe(), f"SSIM {SSIM_GOAL} or more"),
        ("the VAE's LPIPS", lpips, f"{LPIPS_GOAL} or less"),
        ("a draft, enlarged bicubically", quality.enlarged.describe(), ""),
        ("a draft after the upsampler", quality.upsampled.describe(), "above enlarging"),
        ("a draft after stage 2, as it is served", quality.refined.describe(), "above enlarging"),
        ("FVD of videos for their captions", fvd, f"{FVD_GOAL} or less"),
    ]


def stage_2_table(comparison: Comparison) -> Table:
    """Return the metrics of each candidate for stage 2's schedule."""
    rows: Table = [(f"stage 2 on {comparison.spans} held-out spans", "refinement_sigmas", "measured")]
    for each in comparison.candidates:
        lpips = "" if each.lpips is None else f", LPIPS {each.lpips:.3f}"
        rows.append(
            (each.title, ", ".join(f"{sigma:g}" for sigma in each.sigmas) or "none", Similarity(each.psnr, each.ssim).describe() + lpips)
        )
    return rows


def vae_table(result: Result) -> Table:
    """Return the VAE's metrics from the end of its training, or an empty table if they were not measured."""
    if result.psnr is None or result.ssim is None:
        return []
    measured = Similarity(result.psnr, result.ssim).describe()
    return [("on held-out spans", "measured", "goal"), ("the VAE", measured, f"SSIM {SSIM_GOAL} or more")]


def parts_table(run: ModelRun) -> Table:
    """Return the settings and the validation loss of each finished part of the run. A part is a network, or a phase of the denoiser."""
    rows: Table = [("part", "steps", "batch", "learning rate", "held-out loss")]
    for part in filter(run.progress.has_ended, run.recipe.trained_parts):
        settings = run.recipe.parts[part]
        result = run.progress.result_of(part)
        losses = " and ".join(f"{loss:.4g}" for loss in result.held_out.values()) or "no clip to measure"
        rows.append((PARTS[part].title, str(result.steps), str(settings.batch), f"{settings.learning_rate:g}", losses))
    return rows
