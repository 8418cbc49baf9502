"""Offer this subject's fixtures."""

from tests.support.deployments.batches.fixtures import database, make_world, world

__all__ = ["database", "make_world", "world"]
