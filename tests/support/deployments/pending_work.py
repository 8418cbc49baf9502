"""The work and the receipts of one job, as autoscaling reads them."""

from deployments.jobs.work import Task, TaskGraph, tasks_to_text
from tests.support.receipts import receipt

UNITS = {"text": ("text_encoder", 10.0), "draft": ("denoiser", 800.0), "refine": ("refiner", 400.0)}
WORK = tasks_to_text(
    TaskGraph("miniature", "", tuple(Task(step, "miniature", stage, units, (), 0) for step, (stage, units) in UNITS.items()))
)
LINES = [receipt(step, UNITS[step][0], run_seconds=seconds) for step, seconds in (("text", 0.1), ("draft", 8.0), ("refine", 2.0))]
