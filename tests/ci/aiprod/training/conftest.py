"""Offer this subject's fixtures."""

from tests.support.aiprod.training.fixtures import _own_folders, clips, tiny

__all__ = ["_own_folders", "clips", "tiny"]
