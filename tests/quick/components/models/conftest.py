"""Offer this subject's fixtures."""

from tests.support.components.models.fixtures import vae

__all__ = ["vae"]
