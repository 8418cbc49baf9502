"""Offer this subject's fixtures."""

from tests.support.deployments.telemetry.fixtures import here, nowhere

__all__ = ["here", "nowhere"]
