"""Offer this subject's fixtures."""

from tests.support.training.fixtures import _own_folders, clips, tiny

__all__ = ["_own_folders", "clips", "tiny"]
