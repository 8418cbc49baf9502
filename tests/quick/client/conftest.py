"""Offer this subject's fixtures."""

from tests.support.client.fixtures import client, connect, real_server, server

__all__ = ["client", "connect", "real_server", "server"]
