"""Offer the fixtures of untuned pipelines and of plugins."""

from tests.support.components.architectures.generic.fixtures import guardrail, untuned
from tests.support.plugins import site

__all__ = ["guardrail", "site", "untuned"]
