"""The models, GPUs and traffic of each comparison. Their files are written once to build/layouts."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from aiprod.capacity.layouts.costs import Costs
from aiprod.capacity.pools import Pool, parse_gpus
from aiprod.capacity.traffic import At, Traffic, TrafficClass
from benchmarks.measuring import ROOT

FILES = ROOT / "build/layouts"
FAVOURED = 0.8  # of shifting traffic, which goes to one model at a time
OVERLOAD = 1.05


@dataclass(frozen=True)
class Workload:
    """One request to `families`, which are fine-tunes of a published `model`.

    Its traffic lasts for so many `minutes` of the cards, which pass so many times `faster`.
    With a `load`, requests arrive at random at that share of the throughput.
    """

    title: str
    model: str
    families: tuple[str, ...]
    card: str
    count: int
    request: Mapping[str, Any]
    minutes: float
    faster: float
    load: float | None = None

    @property
    def shifts(self) -> bool:
        return len(self.families) > 1

    def pools(self, count: int | None = None) -> tuple[Pool, ...]:
        return parse_gpus(f"{self.card}:{count or self.count}")

    def body(self, family: str) -> dict[str, Any]:
        return {"model": family, **self.request}

    def costs(self) -> Costs:
        """Return the computed costs of its stages."""
        file = FILES / f"{'-'.join(self.families)}.json"
        if not file.exists():
            from aiprod.capacity.layouts.rehearsed_costs import rehearse_models

            models = [{"name": name, "weights": str(self._folder(name))} for name in self.families]
            requests = [(self.body(name), 1.0) for name in self.families]
            file.write_text(rehearse_models(models, self.pools(), requests, with_ranks=self.load is not None).model_dump_json())
        return Costs.model_validate_json(file.read_text())

    def _folder(self, family: str) -> Path:
        from testbed.models.tiny_diffusers import write_model  # diffusers takes seconds to import
        from testbed.models.true_sizes import write_true_model

        if not (FILES / family).exists():
            FILES.mkdir(parents=True, exist_ok=True)
            with TemporaryDirectory(dir=FILES) as scratch:
                write_true_model(
                    self.model,
                    Path(scratch, family),
                    tiny=lambda name: write_model(name, Path(scratch, "tiny")),
                    # The files have no numbers, so only this tells the fine-tunes apart.
                    eps=1e-6 * (1 + self.families.index(family)),
                ).rename(FILES / family)
        return FILES / family

    def traffic(self, arrivals: Mapping[str, list[float]]) -> Traffic:
        """Return the traffic for each family's arrivals, which are in seconds of the cards."""
        classes = [
            TrafficClass(
                name=name,
                request=self.body(name),
                arrival=At(kind="at", seconds=tuple(times)),
            )
            for name, times in arrivals.items()
        ]
        seconds = max(map(max, arrivals.values())) / self.faster + 0.01
        return Traffic(name=self.model, seconds=seconds, classes=tuple(classes)).scaled(self.faster)

    def saturating(self, per_hour: float, *, slots: int) -> dict[str, list[float]]:
        """Return arrivals that fill the slots at once, and then keep a queue."""
        later = np.arange(0, 60 * self.minutes, 3600 / per_hour / OVERLOAD).tolist()
        return {self.families[0]: [0.0] * (3 * slots // 2) + later}

    def random(self, per_hour: float) -> dict[str, list[float]]:
        """Return arrivals at random times."""
        count = round(per_hour * self.minutes / 60)
        return {self.families[0]: (60 * self.minutes * np.sort(np.random.default_rng(1).random(count))).tolist()}

    def shifting(self, per_hour: float) -> dict[str, list[float]]:
        """Return arrivals at random times, of which each family in turn gets the most."""
        rng = np.random.default_rng(1)
        phase = 60 * self.minutes / len(self.families)
        rest = (1 - FAVOURED) / (len(self.families) - 1)
        arrivals: dict[str, list[float]] = {name: [] for name in self.families}
        for number, favoured in enumerate(self.families):
            for name, times in arrivals.items():
                count = round((FAVOURED if name == favoured else rest) * per_hour * phase / 3600)
                times.extend((phase * (number + np.sort(rng.random(count)))).tolist())
        return arrivals


LIGHT = Workload(
    title="Wan 14B",
    model="wan2.1-14b",
    families=("wan",),
    card="H100",
    count=8,
    request={"size": "832x480", "num_frames": 81, "num_inference_steps": 40},
    minutes=60,
    faster=4,
    load=0.3,
)
WORKLOADS = {
    "light": LIGHT,
    "heavy": replace(LIGHT, load=0.9),
    "fastwan": Workload(
        title="FastWan 5B",
        model="fastwan2.2-5b",
        families=("fastwan",),
        card="H100",
        count=8,
        request={"size": "1280x704", "num_frames": 121},
        minutes=3,
        faster=2,
    ),
    "wans": Workload(
        title="three Wans",
        model="wan2.1-14b",
        families=("wan-a", "wan-b", "wan-c"),
        card="L40S",
        count=12,
        request={"size": "832x480", "num_frames": 81, "num_inference_steps": 4, "guidance_scale": 1},
        minutes=30,
        faster=2,  # with a faster clock, two cores cannot start replicas in the assumed time
    ),
}
