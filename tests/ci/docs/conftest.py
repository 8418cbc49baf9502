"""Offer the readers of the manual to this folder."""

from tests.support.docs.fixtures import plain_server, reader, user

__all__ = ["plain_server", "reader", "user"]
