"""A tiny MiniMax-H3 and a tiny JoyAI-Echo, and their stages."""

import shutil
from functools import cache

import pytest

from tests.support.components.architectures.diffusers.asking import Served
from tests.support.threads import torch_threads
from tests.support.tiny_models import write_echo, write_h3


@pytest.fixture(autouse=True)
def _one_thread():
    with torch_threads(1):
        yield


@pytest.fixture(scope="session")
def h3(tmp_path_factory):
    return write_h3(tmp_path_factory.mktemp("h3"))


@pytest.fixture(scope="session")
def served(h3):
    return cache(lambda workflow="fl2va": Served(h3, workflow=workflow, reference=True))


@pytest.fixture(scope="session")
def echo(tmp_path_factory):
    return write_echo(tmp_path_factory.mktemp("echo"))


@pytest.fixture(scope="session")
def served_echo(echo):
    return Served(echo, reference=True)


@pytest.fixture
def echo_apart(echo, tmp_path):
    """Return the folders of Echo and of Gemma, as they are published."""
    own = shutil.copytree(echo, tmp_path / "echo", ignore=shutil.ignore_patterns("text_encoder", "tokenizer"))
    for part in ("text_encoder", "tokenizer"):
        shutil.copytree(echo / part, tmp_path / "gemma", dirs_exist_ok=True)
    return own, tmp_path / "gemma"
