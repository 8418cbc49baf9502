"""Offer this subject's fixtures."""

from tests.support.moderation.fixtures import moderator

__all__ = ["moderator"]
