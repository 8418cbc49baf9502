"""Write constraints.txt from pyproject.toml, with one exact version of every package that this project may need.

python lock.py      # or: make lock; pip resolves, and nothing is installed
"""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parent
FILE = ROOT / "constraints.txt"
EXTRAS = "dev,gpu"
BUILD_TOOLS = "editables"  # that hatchling asks for where an installation is editable
# The whole suite and the measurements run on its CPU build. Raise it with the bound of triton in `dev`.
TORCH = "torch==2.16.0"
# torch's CUDA build names its own companions exactly, and its CPU build has none.
NAMED_BY_TORCH = re.compile(r"triton|(nvidia|cuda)-.*")
COMMENT = """\
# Written by `make lock`. Every environment installs from it: pip install --constraint constraints.txt -e .
# torch has no local label: where pip finds the CPU build, it is that one. What the CUDA build needs besides, it names exactly itself.
"""


def resolve() -> list[dict[str, Any]]:
    """Return what pip would install into an empty environment, build tools included."""
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([sys.executable, "-m", "venv", folder], check=True)
        report = Path(folder) / "report.json"
        pip = [Path(folder) / "bin" / "pip", "install", "--dry-run", "--ignore-installed", "--report", report]
        subprocess.run([*pip, "--editable", f"{ROOT}[{EXTRAS}]", BUILD_TOOLS, TORCH], check=True)
        return json.loads(report.read_text())["install"]


def pins_of(installed: list[dict[str, Any]]) -> dict[str, str]:
    """Package -> version, without the project itself and without labels such as +cpu."""
    found = {re.sub(r"[-_.]+", "-", each["metadata"]["name"]).lower(): each["metadata"]["version"] for each in installed}
    return {name: found[name].partition("+")[0] for name in sorted(found) if name != "aiprod" and not NAMED_BY_TORCH.fullmatch(name)}


if __name__ == "__main__":
    FILE.write_text(COMMENT + "".join(f"{name}=={version}\n" for name, version in pins_of(resolve()).items()), encoding="utf-8")
