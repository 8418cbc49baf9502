"""Compute the version from the release number and the commit, such as 1.2.0+20270131093000.g1a2b3c4d.

The commit's time orders the versions of one release, since a clone may lack tags and history. Both wheels' builds run
this file, so it imports only the standard library. It lies outside aiprod_components, whose bytes are part of every
fingerprint.
"""

import re
import subprocess
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path

RELEASE = "0.5.0"  # `python release.py` copies it to the files that cannot import it
ROOT = Path(__file__).parents[1]
STAMP = ".commit"  # a file that `git archive` fills in; wheels do not have it


def find_version() -> str:
    """Return the version of the running code."""
    # The metadata of an editable installation does not follow the checkout.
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
    """Return the commit's time and hash. A repository that merely contains `source` is not asked."""
    command = ["git", "log", "-1", "--no-show-signature", "--format=%ct %H"]
    try:
        if (source / ".git").exists():
            return subprocess.check_output(command, cwd=source, stderr=subprocess.DEVNULL, text=True)
        return (source / STAMP).read_text(encoding="utf-8")
    except (OSError, subprocess.CalledProcessError):
        return ""
