"""Offer this subject's fixtures."""

from tests.support.deployments.moderation.fixtures import moderator

__all__ = ["moderator"]
