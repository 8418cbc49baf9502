"""`aiprod doctor` names an xFormers that does not fit. The stand-in has the real wheel's layout."""

import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest
import torch

from aiprod.cli.diagnosis.xformers_check import describe_mismatch


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    folder = tmp_path / "xformers"
    folder.mkdir()
    (folder / "__init__.py").touch()
    (folder / "ops.py").write_text("memory_efficient_attention = print")
    (folder / "cpp_lib.json").write_text('{"version": {"torch": "2.10.0+cu128"}}')
    monkeypatch.syspath_prepend(tmp_path)
    modules = ("xformers", "xformers.ops")
    for name in modules:
        monkeypatch.delitem(sys.modules, name, raising=False)
    yield folder
    for name in modules:
        sys.modules.pop(name, None)


@pytest.mark.usefixtures("package")
def test_a_build_that_loads_is_no_mismatch() -> None:
    assert describe_mismatch() is None


@pytest.mark.parametrize(
    ("file", "content", "fault"),
    [
        ("_C.so", "no library", "its extension, built for torch 2.10.0+cu128, does not load"),
        ("ops.py", "raise ImportError('no mslk')", "it cannot be imported (no mslk)"),
        ("ops.py", "", "it has no attention kernels"),
    ],
)
def test_a_mismatch_is_named(package: Path, file: str, content: str, fault: str) -> None:
    (package / file).write_text(content)
    assert f"torch {torch.__version__}: {fault}" in describe_mismatch()


def test_its_import_logs_no_warning(package: Path, caplog: pytest.LogCaptureFixture) -> None:
    warning = "import logging; logging.getLogger('xformers').warning('Please reinstall xformers')"
    (package / "__init__.py").write_text(warning)
    import_module("xformers")
    assert "reinstall" not in caplog.text
