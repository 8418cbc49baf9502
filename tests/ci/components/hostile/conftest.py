"""Offer this subject's fixtures."""

from tests.support.components.hostile.fixtures import nothing_is_left

__all__ = ["nothing_is_left"]
