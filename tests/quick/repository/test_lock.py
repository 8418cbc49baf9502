"""constraints.txt pins every package of every environment, at versions that pyproject.toml allows. No registry is asked."""

import re
import tomllib
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from lock import NAMED_BY_TORCH, pins_of

ROOT = Path(__file__).parents[3]
PINS = dict(re.findall(r"^([^#=\s]+)==(\S+)$", (ROOT / "constraints.txt").read_text(encoding="utf-8"), re.MULTILINE))


def requirements_of(project: dict[str, dict[str, object]]) -> list[str]:
    build, table = project["build-system"]["requires"], project["project"]
    return [*build, *table["dependencies"], *(line for extra in table.get("optional-dependencies", {}).values() for line in extra)]


def closure(requirement: Requirement, seen: set[str]) -> Iterator[Requirement]:
    """The requirement, and all that is asked for by those below it that are installed as pinned: of others, requirements may differ."""
    if str(requirement) in seen:
        return
    seen.add(str(requirement))
    yield requirement
    try:
        installed = distribution(requirement.name)
    except PackageNotFoundError:
        return
    if installed.version.partition("+")[0] != PINS.get(str(canonicalize_name(requirement.name))):
        return
    for each in map(Requirement, installed.requires or []):
        if each.marker is None or any(each.marker.evaluate({"extra": extra}) for extra in (*requirement.extras, "")):
            yield from closure(each, seen)


def faults(lines: list[str]) -> set[str]:
    seen: set[str] = set()
    wanted = {each: str(canonicalize_name(each.name)) for line in lines for each in closure(Requirement(line), seen)}
    checked = {each: PINS.get(name) for each, name in wanted.items() if name != "aiprod" and not NAMED_BY_TORCH.fullmatch(name)}
    return {f"{each}, pinned {pin}" for each, pin in checked.items() if pin is None or not each.specifier.contains(pin, prereleases=True)}


@pytest.mark.parametrize("file", ["pyproject.toml", "client/pyproject.toml"])
def test_everything_that_is_asked_for_is_pinned_to_a_version_that_fits(file: str) -> None:
    assert faults(requirements_of(tomllib.loads((ROOT / file).read_text(encoding="utf-8")))) == set(), "run `make lock`"


def test_the_project_requires_the_python_that_its_tools_choose() -> None:
    chosen = (ROOT / ".python-version").read_text(encoding="utf-8").strip()
    required = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["requires-python"]
    assert required.startswith(f">={chosen},")
    assert f"ARG PYTHON={chosen}." in (ROOT / "Dockerfile").read_text(encoding="utf-8")
    assert f"image: python:{chosen}-" in (ROOT / ".github/workflows/ci.yml").read_text(encoding="utf-8")


@pytest.mark.parametrize(("platform", "is_installed"), [("linux", True), ("darwin", False), ("win32", False)])
def test_triton_comes_with_the_developers_tools_on_linux_and_not_with_the_server(platform: str, is_installed: bool) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    (triton,) = (each for each in map(Requirement, project["optional-dependencies"]["dev"]) if each.name == "triton")
    assert triton.marker is not None and triton.marker.evaluate({"sys_platform": platform}) == is_installed
    assert "triton" not in {Requirement(line).name for line in project["dependencies"]}


def test_a_package_that_is_missing_or_pinned_wrongly_is_found() -> None:
    assert faults(["no-such-package", "torch<1"]) == {"no-such-package, pinned None", f"torch<1, pinned {PINS['torch']}"}


def test_pins_leave_out_the_project_its_build_labels_and_what_torch_names_itself() -> None:
    found = [("aiprod", "0.1.0"), ("torch", "2.13.0+cpu"), ("nvidia-cublas", "13.1"), ("triton", "3.7"), ("Ruff_Tool", "1")]
    assert pins_of([{"metadata": {"name": name, "version": version}} for name, version in found]) == {"ruff-tool": "1", "torch": "2.13.0"}
