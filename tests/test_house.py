"""Rules for the source that no linter checks."""

import ast
import gc
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[1]
FOLDERS = ("aiprod_capacity", "aiprod_cli", "aiprod_client", "aiprod_components", "benchmarks", "deployments", "k8s", "loadtests", "tests")
GENERATED = "_pb2"
SOURCES = {
    path.relative_to(ROOT): path.read_text(encoding="utf-8")
    for folder in FOLDERS
    for path in sorted((ROOT / folder).rglob("*.py"))
    if GENERATED not in path.name
}
MAX_FUNCTION = 60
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


def test_a_function_is_under_60_lines() -> None:
    assert {name: size for name, size in function_sizes() if size >= MAX_FUNCTION} == {}


def test_no_module_has_a_vague_name() -> None:
    assert [str(path) for path in SOURCES if VAGUE & set(path.with_suffix("").parts)] == []


def test_every_module_has_a_docstring() -> None:
    assert [str(path) for path, tree in trees().items() if tree.body and not ast.get_docstring(tree)] == []


def test_annotations_are_not_postponed() -> None:
    """With postponed annotations Serve passes `build` an unvalidated dict, and jaxtyping checks nothing."""
    imports = [(path, node) for path, tree in trees().items() for node in tree.body if isinstance(node, ast.ImportFrom)]
    assert [str(path) for path, node in imports if node.module == "__future__"] == []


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
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    links = [(page, target) for page in pages for target in re.findall(r"\]\(([^)#: ]+)(?:#[^)]*)?\)", page.read_text(encoding="utf-8"))]
    assert len(links) > 40
    assert [f"{page.name}: {target}" for page, target in links if not (page.parent / target).exists()] == []


def function_sizes() -> Iterator[tuple[str, int]]:
    for path, tree in trees().items():
        for node in functions_in(tree.body):
            yield f"{path}:{node.name}", (node.end_lineno or node.lineno) - node.lineno + 1


def functions_in(statements: list[ast.stmt]) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    """Look into statements alone, which are a tenth of the nodes."""
    for node in statements:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node
        for part in ("body", "orelse", "finalbody", "handlers", "cases"):
            yield from functions_in(getattr(node, part, []))
