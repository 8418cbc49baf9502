"""Without an extra, a command ends with one line that names the command to install it."""

import os
import subprocess
import sys

import pytest

from aiprod_components.extras import EXTRAS
from tests.support.graph import ROOT

RECIPE = [str(ROOT / "aiprod/training/recipes/reward.yaml"), "--output", "weights", "schedule.steps=1"]


@pytest.mark.parametrize(
    ("words", "extra"),
    [
        (["aiprod.cli.main", "serve", "wan2.2-5b"], "diffusers"),
        pytest.param(["aiprod.cli.main", "fit", "ltx2"], "diffusers", marks=pytest.mark.slow),
        pytest.param(["aiprod.cli.main", "train", *RECIPE], "train", marks=pytest.mark.slow),
        pytest.param(["aiprod.training.miniature", *RECIPE], "train", marks=pytest.mark.slow),
    ],
)
def test_a_missing_extra_is_one_line(words, extra, tmp_path):
    """A stand-in for the environment of `make demo`: no Python, nor one that it starts, finds these packages."""
    (tmp_path / "sitecustomize.py").write_text(f"import sys; sys.modules.update(dict.fromkeys({list(EXTRAS)}))")
    environment = os.environ | {"PYTHONPATH": os.pathsep.join((str(tmp_path), str(ROOT)))}
    ran = subprocess.run([sys.executable, "-m", *words], capture_output=True, text=True, check=False, env=environment, cwd=tmp_path)
    assert ran.returncode == 1 and ran.stderr.count("\n") == 1, ran.stderr
    assert ran.stderr.endswith(f"install it with: {sys.executable} -m pip install 'aiprod[{extra}]'\n")
