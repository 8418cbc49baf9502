"""Offer this subject's fixtures."""

from tests.support.aiprod.kubernetes.fixtures import tiny

__all__ = ["tiny"]
