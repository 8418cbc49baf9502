"""Offer this subject's fixtures."""

from tests.support.deployments.operating.fixtures import keyed_api, site

__all__ = ["keyed_api", "site"]
