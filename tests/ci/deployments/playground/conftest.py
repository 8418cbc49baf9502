"""Offer this subject's fixtures."""

from tests.support.deployments.playground.fixtures import browser, open_page, page, server_url, servers, tab

__all__ = ["browser", "open_page", "page", "server_url", "servers", "tab"]
