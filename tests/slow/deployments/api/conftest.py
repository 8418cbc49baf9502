"""Offer this subject's fixtures."""

from tests.support.deployments.api.fixtures import api, make_api_here

__all__ = ["api", "make_api_here"]
