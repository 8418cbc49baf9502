"""Estimate a plan's time and price from the measured steps of recently completed jobs.

A step's size is measured in work units (`jobs/work.py`). Its time is not proportional to its size, because the time
of attention grows faster. So the estimate takes the measured steps of the nearest size, and scales their time only by
the remaining difference in size. Autoscaling uses a stage's mean seconds per unit, which would be too inexact here.
"""

import math
import statistics
from collections import defaultdict, deque
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from aiprod_components.errors import DatabaseUnavailableError
from aiprod_components.plan import Plan
from aiprod_components.stage_table import SAMPLING_STAGES
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.live import CompletedJob, LiveJobs
from deployments.jobs.work import Task, task_graph_of, tasks_from_text
from deployments.service.documents.catalogue import Expected

READ_JOBS = 200  # recent jobs that are read per query
READ_SECONDS = 2.0  # timeout for that query
MAX_SAMPLES = 50  # measured steps that are remembered per stage


class Sample(NamedTuple):
    """Records how long a step took for this many units of work."""

    units: float
    seconds: float
    gpu_seconds: float


class Estimator:
    """Learns from the completed jobs of all tenants. Use it in one event loop."""

    def __init__(self, jobs: LiveJobs, *, gpu_hour_price: float | None) -> None:
        self._jobs = jobs
        self._price = gpu_hour_price
        # The latest measurements, by deployment ("family.stage").
        self._samples: dict[str, deque[Sample]] = defaultdict(lambda: deque(maxlen=MAX_SAMPLES))
        self._learned_at = 0.0  # the end time of the newest job that was read

    async def estimate_plan(self, plan: Plan) -> Expected | None:
        """Estimate a plan. Return None until the stages that take most of its time have been measured."""
        read = partial(self._jobs.completed_since, self._learned_at, limit=READ_JOBS)
        with suppress(DatabaseUnavailableError):  # without the database, estimate from the earlier measurements
            self._learn(await in_database_thread(read, seconds=READ_SECONDS))
        tasks = task_graph_of(plan).tasks  # one task for each step of the plan, with its stage and work units
        # The steps that dominate the time: those that run a sampler, and the largest one.
        heavy = [task for task in tasks if task.stage in SAMPLING_STAGES]
        heavy.append(max(tasks, key=lambda task: task.units))
        if any(task.deployment not in self._samples for task in heavy):
            return None
        steps = [self._estimate(task) for task in tasks if task.deployment in self._samples]
        gpu_seconds = sum(step.gpu_seconds for step in steps)
        return Expected(
            seconds=round(sum(step.seconds for step in steps), 3),
            gpu_seconds=round(gpu_seconds, 3),
            money=None if self._price is None else round(gpu_seconds * self._price / 3600, 6),
        )

    def _learn(self, completed: Iterable[CompletedJob]) -> None:
        known_until = self._learned_at  # another request may have read the same jobs meanwhile
        for job in (job for job in completed if job.at > known_until):
            self._learned_at = job.at
            tasks = {task.step: task for task in tasks_from_text(job.family, job.work)}
            for receipt in job.receipts:
                task = tasks.get(receipt["step"])
                if task is not None and not receipt["cache_hit"]:
                    seconds = receipt["run_seconds"] + receipt.get("host_seconds", 0.0)
                    gpu_seconds = receipt["run_seconds"] * receipt.get("gpus", 0)
                    self._samples[task.deployment].append(Sample(task.units, seconds, gpu_seconds))

    def _estimate(self, task: Task) -> Sample:
        """Scale the steps of the nearest size. Their median leaves out a slow first call."""
        samples = self._samples[task.deployment]
        sizes = {sample.units for sample in samples}
        nearest = min(sizes, key=lambda units: abs(math.log1p(units) - math.log1p(task.units)))
        alike = [sample for sample in samples if sample.units == nearest]
        scale = task.units / nearest if nearest else 1.0
        seconds = statistics.median_low(sample.seconds for sample in alike)
        gpu_seconds = statistics.median_low(sample.gpu_seconds for sample in alike)
        return Sample(task.units, scale * seconds, scale * gpu_seconds)
