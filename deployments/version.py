"""Compute the version from the release number and the commit, such as 1.2.0+20270131093000.g1a2b3c4d.

The version includes the commit's time, so that versions of one release sort in the order of their commits. Unlike a
count of commits, the time is known even in a clone without tags or history.

Building the server's or the client's wheel runs this file, so it imports only the standard library.
The file is outside aiprod_components, because every model's fingerprint hashes that package's code. A new version
number alone must not change the fingerprints.
"""

import re
import subprocess
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path

RELEASE = "0.5.0"  # `python release.py` copies this number into the files that cannot import this module
ROOT = Path(__file__).parents[1]
# This file marks a source tree: wheels do not include it. `git archive` writes the commit's time and hash into it.
STAMP = ".commit"


def find_version() -> str:
    """Return the version of the running code."""
    # In a source tree, compute the version: an editable installation's metadata would be out of date.
    if (ROOT / STAMP).is_file():
        return compute_version(ROOT)
    return version("aiprod")


def compute_version(source: Path = ROOT) -> str:
    """Return the version of a source tree: the release alone if its commit is unknown."""
    found = re.fullmatch(r"(\d+) ([0-9a-f]+)\s*", _read_commit(source))
    if found is None:
        return RELEASE
    seconds, commit = found.groups()
    committed = datetime.fromtimestamp(int(seconds), UTC)
    return f"{RELEASE}+{committed:%Y%m%d%H%M%S}.g{commit[:8]}"


def _read_commit(source: Path) -> str:
    """Return the commit's time and hash, or "" if unknown. Git is asked only if `source` itself is the root of a repository."""
    command = ["git", "log", "-1", "--no-show-signature", "--format=%ct %H"]
    try:
        if (source / ".git").exists():
            return subprocess.check_output(command, cwd=source, stderr=subprocess.DEVNULL, text=True)
        return (source / STAMP).read_text(encoding="utf-8")
    except (OSError, subprocess.CalledProcessError):
        return ""
