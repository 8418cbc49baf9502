"""Measure what each threshold of the miniature's `cache` saves, and what it costs in quality; writes results/block_cache_miniature.json.

python -m benchmarks.networks.block_cache [--thresholds 0.05,0.1,0.2] [--count 32]

Each held-out prompt of the quality report is made by the default pipeline without the cache and with each threshold, alternately and on one
thread. `cpu_seconds` is the process's time for a draft, and `psnr` compares the decoded video with that without the cache, in dB.
"""

import json
import sys
from collections.abc import Sequence
from dataclasses import asdict
from statistics import fmean
from typing import Any

import torch

from aiprod.training.miniature.quality.examiner import Examiner, JudgedVideo, frames_psnr, held_out_scenes, summarize
from aiprod_components.architectures import make_family
from benchmarks.measuring import read_options, save
from testbed.instruments.block_cache import Metered


class Trial:
    """The miniature with one threshold, and the videos that it has made."""

    def __init__(self, threshold: float) -> None:
        self.examiner = Examiner(make_family("miniature", cache=threshold))
        self._stages = self.examiner.stages
        self.metered = {name: Metered(self._stages[name]) for name in ("denoiser", "refiner")}
        self.examiner.stages = self
        self.samples: list[JudgedVideo] = []

    def __getitem__(self, name: str) -> Any:
        return self.metered.get(name) or self._stages[name]

    def figures(self, exact: "Trial") -> dict[str, Any]:
        """Return the figures beside those of the trial without the cache. Videos that are equal have no PSNR."""
        pairs = [(ours.frames, theirs.frames) for ours, theirs in zip(self.samples, exact.samples, strict=True)]
        psnr = [frames_psnr(*pair) for pair in pairs if not torch.equal(*pair)]
        seconds, exact_seconds = (fmean(trial.metered["denoiser"].seconds) for trial in (self, exact))
        return {
            "threshold": asdict(self.examiner.family.options)["cache"],
            "skipped": {name: round(stage.passes[True] / stage.passes.total(), 4) for name, stage in self.metered.items()},
            "cpu_seconds": round(seconds, 3),
            "relative_seconds": round(seconds / exact_seconds, 3),
            "psnr": {"clips": len(psnr), "mean": round(fmean(psnr), 2), "lowest": round(min(psnr), 2)} if psnr else None,
            "judge": summarize(self.samples),
        }


def compare(thresholds: Sequence[float], *, count: int) -> list[dict[str, Any]]:
    """Return the figures without the cache, then those of each threshold."""
    trials = [Trial(threshold) for threshold in (0.0, *thresholds)]
    for index, scene in enumerate(held_out_scenes(count)):
        first = index % len(trials)  # each is the first as often as the others
        for trial in trials[first:] + trials[:first]:
            trial.samples.append(trial.examiner.generate_and_judge(scene, index))
        sys.stderr.write(f"{index + 1} of {count} prompts\n")
    return [trial.figures(trials[0]) for trial in trials]


def main() -> None:
    options = read_options(__doc__, thresholds="0.05,0.1,0.2", count=32)
    torch.set_num_threads(1)
    rows = compare([float(each) for each in options.thresholds.split(",")], count=options.count)
    sys.stdout.writelines(f"{json.dumps(row)}\n" for row in rows)
    save("block_cache_miniature", {"rows": rows}, packages=("torch",))


if __name__ == "__main__":
    main()
