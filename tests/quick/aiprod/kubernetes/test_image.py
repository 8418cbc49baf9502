"""The Dockerfile keeps hadolint's rules and our own. No image is built."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.support.graph import ROOT

DOCKERFILE = (ROOT / "Dockerfile").read_text(encoding="utf-8")
HADOLINT = Path(sys.executable).with_name("hadolint")
WHEEL = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["hatch"]["build"]["targets"]["wheel"]


def instructions(text: str) -> list[str]:
    """Each on one line."""
    return [line for line in re.sub(r"\\\n", " ", re.sub(r"(?m)^#.*\n", "", text)).splitlines() if line.strip()]


def test_hadolint_finds_nothing() -> None:
    linted = subprocess.run([HADOLINT, "-"], input=DOCKERFILE, capture_output=True, text=True, check=False, timeout=60)
    assert (linted.returncode, linted.stdout) == (0, "")


def test_it_takes_nothing_from_an_address() -> None:
    assert [step for step in instructions(DOCKERFILE) if step.startswith("ADD") or "curl" in step or "wget" in step] == []


def test_it_ends_as_nobody_in_every_target() -> None:
    targets = re.split(r"(?m)^FROM ", DOCKERFILE)[2:]
    assert targets
    for target in targets:
        users = re.findall(r"(?m)^USER (\S+)$", target)
        assert users[-1] == "10001:10001"


def test_the_base_is_named_exactly() -> None:
    (tag,) = re.findall(r"(?m)^ARG PYTHON=(\S+)$", DOCKERFILE)
    assert re.fullmatch(r"3\.\d+\.\d+-slim-bookworm", tag)
    assert {line.split()[1] for line in instructions(DOCKERFILE) if line.startswith("FROM")} == {"python:${PYTHON}", "cpu"}


def test_a_change_of_the_source_installs_no_package_anew() -> None:
    steps = instructions(DOCKERFILE)
    packages = next(number for number, step in enumerate(steps) if "pip install" in step)
    source = next(number for number, step in enumerate(steps) if step.startswith("COPY deployments "))
    assert packages < source and not any("pip install" in step for step in steps[source:])


def test_what_it_copies_is_there_and_may_be_copied() -> None:
    allowed = [line.removeprefix("!") for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")]
    copied = [path for step in instructions(DOCKERFILE) if step.startswith("COPY") and "--from" not in step for path in step.split()[1:-1]]
    for path in copied:
        assert (ROOT / path).exists(), path
    assert {path for path in copied if str(Path(path).parent) not in copied} == set(allowed)


def test_every_package_of_the_wheel_is_in_the_image() -> None:
    packages = {path for step in instructions(DOCKERFILE) if step.startswith("COPY") for path in step.split()[1:-1]}
    assert {path for path in WHEEL["only-include"] if (ROOT / path).is_dir()} <= packages


def test_a_registry_is_named_by_whoever_builds_the_image() -> None:
    assert re.findall(r"(?m)^ARG TORCH_INDEX.*$", DOCKERFILE) == ["ARG TORCH_INDEX"]
    assert "://" not in DOCKERFILE.replace("http://127.0.0.1", "")
