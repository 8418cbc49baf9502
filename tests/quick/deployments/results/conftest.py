"""Offer this subject's fixtures."""

from tests.support.deployments.jobs.fixtures import database, migrated, server_database
from tests.support.deployments.results import jobs

__all__ = ["database", "jobs", "migrated", "server_database"]
