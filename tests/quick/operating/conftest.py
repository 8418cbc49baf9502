"""Offer this subject's fixtures."""

from tests.support.operating.fixtures import keyed_api, site

__all__ = ["keyed_api", "site"]
