"""Store the comparison of stage 2's schedules, and pick the schedule that the model's folder gets.

A schedule is a list of noise levels. The empty schedule means no stage 2: the draft is decoded, and enlarged bicubically.
"""

from pathlib import Path
from typing import Self

from aiprod.training.pretrain.progress import Progress
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.files.presence import is_file
from aiprod_components.files.user_files import write_file
from aiprod_components.files.written_values import Strict

type Schedule = tuple[float, ...]

COMPARISON_FILE = "schedules.json"  # in the folder of the refiner's round
BICUBIC: Schedule = ()
# A step from this level leaves the upsampler's latents as they are, and still sets given frames at full resolution.
UPSAMPLER_ALONE: Schedule = (0.001, 0.0)
MIN_SSIM_GAIN = 0.01  # an upsampler that gained 0.003 on film was worse by DINOv2's features
MIN_REFINER_STEPS = 10  # a trial with fewer steps keeps the recipe's schedule, since it is there to show that all stages run


class Candidate(Strict):
    """Holds a schedule's mean metrics against the true frames."""

    sigmas: Schedule
    psnr: float
    ssim: float
    lpips: float | None = None  # None without AlexNet's weights

    @property
    def title(self) -> str:
        if self.sigmas in (BICUBIC, UPSAMPLER_ALONE):
            return "the upsampler alone" if self.sigmas else "bicubic enlargement"
        steps = len(self.sigmas) - 1
        return f"the refiner, {steps} {'step' if steps == 1 else 'steps'} from noise level {self.sigmas[0]:g}"

    def may_replace(self, other: Self) -> bool:
        """Return whether no metric is worse than the other's. Without LPIPS, SSIM must be clearly better."""
        if self.lpips is None or other.lpips is None:
            return self.psnr >= other.psnr and self.ssim >= other.ssim + MIN_SSIM_GAIN
        return self.psnr >= other.psnr and self.ssim >= other.ssim and self.lpips <= other.lpips


class Comparison(Strict):
    """Holds the candidates' metrics on `spans` held-out spans, in the order of `candidate_schedules`."""

    spans: int
    candidates: tuple[Candidate, ...]

    @property
    def winner(self) -> Candidate:
        """The best candidate by LPIPS, or else by SSIM, of those that may replace the first. A tie goes to the cheaper."""
        harmless = (each for each in self.candidates if each.may_replace(self.candidates[0]))
        return min(harmless, key=lambda each: -each.ssim if each.lpips is None else each.lpips, default=self.candidates[0])

    def describe(self) -> str:
        """Say which candidate has won, and why."""
        winner = self.winner
        metrics, decisive = ("PSNR or SSIM", "SSIM") if winner.lpips is None else ("PSNR, SSIM or LPIPS", "LPIPS")
        reason = (
            f"every other candidate is worse in {metrics}, or hardly better"
            if winner.sigmas == BICUBIC
            else f"it has the best {decisive} of the candidates that are not worse than bicubic enlargement in {metrics}"
        )
        return f"uses {winner.title}: on held-out clips, {reason}"

    def write(self, progress: Progress) -> None:
        write_file(_comparison_file(progress), self.model_dump_json(indent=2, exclude_none=True))


def candidate_schedules(sigmas: Schedule) -> list[Schedule]:
    """Return the schedules to compare with `sigmas`, the cheapest first. Shorter ones keep the first level, which the refiner learns."""
    steps = len(sigmas) - 1
    counts = sorted({1, min(2, steps), (steps + 1) // 2, steps})
    shorter = ((*(sigmas[step * steps // count] for step in range(count)), 0.0) for count in counts)
    return [BICUBIC, UPSAMPLER_ALONE, *shorter]


def is_comparison_due(recipe: ModelRecipe, progress: Progress) -> bool:
    """Return whether the run chooses its schedule, and has not yet done so for the refiner as it is now."""
    if not recipe.choose_stage_2 or "refiner" in progress.rounds_left(recipe):
        return False
    return progress.result_of("refiner").steps >= MIN_REFINER_STEPS and read_comparison(recipe, progress) is None


def read_comparison(recipe: ModelRecipe, progress: Progress) -> Comparison | None:
    """Return the comparison that decides the model's schedule, or None if the recipe's schedule applies."""
    if not recipe.choose_stage_2 or not progress.has_ended("refiner") or not is_file(file := _comparison_file(progress)):
        return None
    return Comparison.model_validate_json(file.read_bytes())


def _comparison_file(progress: Progress) -> Path:
    return progress.ended_rounds(["refiner"])[-1] / COMPARISON_FILE
