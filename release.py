"""Copy RELEASE of deployments/version.py to the files that cannot import it: `python release.py`."""

import re
from pathlib import Path

from deployments.version import RELEASE, ROOT

IMAGE_TAG = r"(aiprod:|newTag: )\d+\.\d+\.\d+(?=-[cg]pu\b)"
# Files -> the number in them. The group is the text before it.
COPIES = {
    "Dockerfile": IMAGE_TAG,
    "compose.yaml": IMAGE_TAG,
    "docs/**/*.md": IMAGE_TAG,
    "k8s/**/kustomization.yaml": IMAGE_TAG,
    "comfyui/pyproject.toml": r'(?m)^(version = ")[^"]+',
}


def rewrite_copies(release: str) -> dict[Path, str]:
    """Return the new text of each file that names another release."""
    changed: dict[Path, str] = {}
    for files, number in COPIES.items():
        for file in ROOT.glob(files):
            old = file.read_text(encoding="utf-8")
            new = re.sub(number, rf"\g<1>{release}", old)
            if new != old:
                changed[file] = new
    return changed


if __name__ == "__main__":
    for file, text in rewrite_copies(RELEASE).items():
        file.write_text(text, encoding="utf-8")
