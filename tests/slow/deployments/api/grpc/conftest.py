"""Offer this subject's fixtures."""

from tests.support.deployments.api.grpc.fixtures import api, client, fail_with, target

__all__ = ["api", "client", "fail_with", "target"]
