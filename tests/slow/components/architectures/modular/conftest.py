"""Offer this subject's fixtures."""

from tests.support.components.architectures.modular.fixtures import _one_thread, echo, echo_apart, h3, served, served_echo

__all__ = ["_one_thread", "echo", "echo_apart", "h3", "served", "served_echo"]
