"""The generated references are current and complete."""

import re

import pytest

import aiprod
from docs import generate, graph_map
from tests.support.docs.pages import MANUAL, PAGES, ROOT, TEXTS

SOURCES = (
    "aiprod",
    "aiprod_client",
    "aiprod_components",
    "benchmarks",
    "comfyui",
    "deployments",
    "k8s",
    "loadtests",
)
VARIABLE = re.compile(r"\bAIPROD_[A-Z_]+")
NOT_VARIABLES = {"AIPROD_LORAS", "AIPROD_SHOTS"}  # types of ComfyUI's sockets


@pytest.mark.parametrize("page", generate.PAGES)
def test_a_reference_is_current(page):
    assert (generate.REFERENCE / page).read_text(encoding="utf-8") == generate.render(page), "run: python docs/generate.py"


def test_the_map_of_the_graph_is_current():
    assert graph_map.FILE.read_text(encoding="utf-8") == graph_map.render(), "run: python docs/generate.py"


def test_the_reference_has_exactly_the_variables_of_the_source():
    files = [*(file for folder in SOURCES for file in (ROOT / folder).rglob("*.py")), ROOT / "tests/support/surroundings.py"]
    in_source = {name for file in files for name in VARIABLE.findall(file.read_text(encoding="utf-8"))}
    assert set(VARIABLE.findall(generate.render("environment.md"))) == in_source - NOT_VARIABLES


def test_the_page_of_the_python_api_lists_its_public_names():
    (row,) = re.findall(r"^\| `aiprod` \|(.*)", PAGES["python-api"], re.MULTILINE)
    assert sorted(re.findall(r"`(\w+)`", row)) == sorted(aiprod.__all__)


def test_the_index_links_every_page():
    linked = {ROOT / "docs" / page for page in re.findall(r"\]\((\w[\w/-]+\.md)", PAGES["manual"])}
    assert linked == set(MANUAL) - {ROOT / "docs/manual.md"}


def test_no_two_pages_have_one_name():
    """The tests of the manual select pages by their names."""
    assert len({page.stem for page in TEXTS}) == len(TEXTS)


def test_the_pages_that_source_and_examples_name_exist():
    folders = [*SOURCES, "examples"]
    files = [file for folder in folders for ending in ("py", "yaml", "env") for file in (ROOT / folder).rglob(f"*.{ending}")]
    named = {page for file in files for page in re.findall(r"\b(?:docs|benchmarks)/[\w/-]+\.md", file.read_text(encoding="utf-8"))}
    assert len(named) > 20
    assert {page for page in named if not (ROOT / page).exists()} == set()
