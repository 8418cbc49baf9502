"""Build a step's receipt as a job's row stores it."""

from typing import Any

from deployments.jobs.records import StepReceipt


def receipt(step: str, stage: str = "denoiser", **fields: Any) -> StepReceipt:
    usual = {"replica": "a", "queued_seconds": 0.0, "run_seconds": 1.0, "gpus": 0, "cache_hit": False, "attempt": 1}
    return StepReceipt(**{"step": step, "stage": stage, **usual, **fields})
