"""Offer this subject's fixtures."""

from tests.support.components.architectures.remote.fixtures import _impatient

__all__ = ["_impatient"]
