"""Offer this subject's fixtures."""

from tests.support.components.architectures.diffusers.fixtures import _no_previews, _one_thread, folder_of, own_folders

__all__ = ["_no_previews", "_one_thread", "folder_of", "own_folders"]
