"""Offer this subject's fixtures."""

from tests.support.aiprod.training.trained_model import copied, few_sampling_steps, footage, made, t5

__all__ = ["copied", "few_sampling_steps", "footage", "made", "t5"]
