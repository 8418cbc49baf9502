"""Offer this subject's fixtures."""

from tests.support.components.media.fixtures import no_sandbox

__all__ = ["no_sandbox"]
