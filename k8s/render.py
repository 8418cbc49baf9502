"""Run `aiprod k8s render` on overlays of this clone: `python -m k8s.render [OVERLAY …]`, by default on all."""

import sys
from pathlib import Path

from aiprod.cli.main import app

OVERLAYS = Path(__file__).parent / "overlays"

if __name__ == "__main__":
    overlays = [OVERLAYS / name for name in sys.argv[1:]] or sorted(OVERLAYS.iterdir())
    app(["k8s", "render", *map(str, overlays)])
