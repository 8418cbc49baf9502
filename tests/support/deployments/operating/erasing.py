"""Erase on a given storage, and search the bytes that are left."""

from pathlib import Path

import pytest

from aiprod.cli.serving import erase
from tests.support.commands import aiprod

SECRET = "timbuktu"  # in every text of the end user
ANNA = f"anna-{SECRET}"


def run_erase(storage, *words):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(erase, "open_storage", lambda config: storage)
        return aiprod("tenants", "erase", *words)


def files_with(folder, text):
    return [file.name for file in Path(folder).rglob("*") if file.is_file() and text.encode() in file.read_bytes()]
