"""A user's own package `deployments` gets a message that names it, where AIPROD needs its own."""

import os
import subprocess
import sys

import pytest

from tests.support.sources import ROOT

GENERATOR = ["-c", "from aiprod import VideoGenerator; VideoGenerator()"]
COMMAND = ["-m", "aiprod.cli.main"]


def run_beside(file, arguments, project):
    """Run Python in a project that has this file."""
    (project / file).parent.mkdir(exist_ok=True)
    (project / file).touch()
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(project), str(ROOT)])}
    return subprocess.run([sys.executable, *arguments], cwd=project, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("file", ["deployments/__init__.py", "deployments.py"])
def test_the_generator_names_the_clash(file, tmp_path):
    last_line = run_beside(file, GENERATOR, tmp_path).stderr.splitlines()[-1]
    assert f"ConfigError: {tmp_path}/deployments" in last_line and "rename yours" in last_line


@pytest.mark.parametrize("word", ["models", "--version"])
def test_the_command_names_the_clash_in_one_line(word, tmp_path):
    ran = run_beside("deployments/__init__.py", [*COMMAND, word], tmp_path)
    (line,) = ran.stderr.splitlines()
    assert ran.returncode == 2 and f"{tmp_path}/deployments hides" in line


def test_a_folder_of_manifests_is_no_clash(tmp_path):
    assert run_beside("deployments/shop.yaml", [*COMMAND, "--version"], tmp_path).stdout.startswith("aiprod ")
