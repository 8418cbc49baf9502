"""Offer this subject's fixtures."""

from tests.support.modular.fixtures import _one_thread, h3, served

__all__ = ["_one_thread", "h3", "served"]
