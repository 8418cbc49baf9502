"""Fixtures that install plugins."""

from tests.support.plugins import acme, example, site

__all__ = ["acme", "example", "site"]
