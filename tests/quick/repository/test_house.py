"""Rules for the source that no linter checks."""

import ast
import gc
import re
import tomllib
from functools import cache
from pathlib import Path

import pytest

from tests.support.sources import ROOT, SOURCES

VAGUE = {"util", "utils", "helper", "helpers", "common", "manager", "managers", "misc"}
LEFT_OVER = re.compile(r"TO(?:)DO|FIX(?:)ME")  # the groups keep this line from matching itself


@cache
def trees() -> dict[Path, ast.Module]:
    gc.disable()  # it would look through millions of nodes again and again
    try:
        return {path: ast.parse(source) for path, source in SOURCES.items()}
    finally:
        gc.freeze()
        gc.enable()


def test_no_module_has_a_vague_name() -> None:
    assert [str(path) for path in SOURCES if VAGUE & set(path.with_suffix("").parts)] == []


def test_every_module_has_a_docstring() -> None:
    assert [str(path) for path, tree in trees().items() if tree.body and not ast.get_docstring(tree)] == []


def test_annotations_are_not_postponed() -> None:
    """With postponed annotations Serve passes `build` an unvalidated dict, and jaxtyping checks nothing."""
    imports = [(path, node) for path, tree in trees().items() for node in tree.body if isinstance(node, ast.ImportFrom)]
    assert [str(path) for path, node in imports if node.module == "__future__"] == []


@pytest.mark.parametrize(("package", "users"), [("tests", ()), ("benchmarks", ()), ("testbed", ("tests", "benchmarks"))])
def test_tests_and_benchmarks_share_only_the_testbed(package, users) -> None:
    imports = re.compile(rf"^\s*(from|import) {package}\b", re.MULTILINE)
    assert [str(path) for path, source in SOURCES.items() if path.parts[0] not in (package, *users) and imports.search(source)] == []


def test_no_source_has_a_to_do_note() -> None:
    assert [str(path) for path, source in SOURCES.items() if LEFT_OVER.search(source)] == []


def test_the_notice_names_every_dependency() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    optional = project["optional-dependencies"]
    requirements = [*project["dependencies"], *(package for extra, packages in optional.items() if extra != "dev" for package in packages)]
    names = {re.split(r"[\[<>=]", requirement)[0] for requirement in requirements} - {project["name"]}
    notice = (ROOT / "NOTICE").read_text(encoding="utf-8")
    assert {name for name in names if not re.search(rf"^  {re.escape(name)}\b", notice, re.MULTILINE)} == set()


def test_links_between_pages_lead_to_files() -> None:
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *(ROOT / "benchmarks").glob("*.md")]
    links = [(page, target) for page in pages for target in re.findall(r"\]\(([^)#: ]+)(?:#[^)]*)?\)", page.read_text(encoding="utf-8"))]
    assert len(links) > 40
    assert [f"{page.name}: {target}" for page, target in links if not (page.parent / target).exists()] == []


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "docs/internals/extending.md"])
def test_the_source_files_that_a_guide_to_the_code_names_exist(page) -> None:
    named = set(re.findall(r"`([a-z_0-9/]+\.py)`", (ROOT / page).read_text(encoding="utf-8")))
    assert len(named) > 20
    assert {name for name in named if not any(path.match(name) for path in SOURCES)} == set()
