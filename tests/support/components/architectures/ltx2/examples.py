"""Adapt the example configs of LTX-2 to a tiny folder, and place them on GPUs."""

from pathlib import Path
from typing import Any

from tests.support.graph import ROOT

EXAMPLES = {path.stem: path for path in sorted((ROOT / "examples/ltx2").glob("*.yaml"))}


def with_weights(config: dict[str, Any], weights: Path) -> dict[str, Any]:
    """The config with another folder wherever it names its own."""
    families = [application["args"] for application in config["applications"] if application["import_path"].endswith(":family")]
    (api,) = [application["args"] for application in config["applications"] if application["import_path"].endswith(":api")]
    for args in (*families, *api["families"]):
        args["weights"] = str(weights)
    return config


def packed(shares: list[float]) -> list[float]:
    """What is left of each card, where every share goes to the fullest card that has room for it, as Ray does it."""
    left: list[float] = []
    for share in shares:
        room = [place for place, free in enumerate(left) if free >= share - 1e-9]
        place = min(room, key=left.__getitem__) if room else len(left)
        left[place : place + 1] = [(left[place] if room else 1.0) - share]
    return left
