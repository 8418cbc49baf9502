"""Offer this subject's fixtures."""

from tests.support.components.architectures.ltx2.fixtures import (
    _no_previews,
    _one_thread,
    _short_prompts,
    copy_of,
    desk,
    folder_of,
    uncompiled,
    whole_prompts,
)

__all__ = ["_no_previews", "_one_thread", "_short_prompts", "copy_of", "desk", "folder_of", "uncompiled", "whole_prompts"]
