"""How long a stage's threads spin before they sleep, when they wait for the next parallel operation."""

from collections.abc import Mapping
from typing import Any

# Turns of OpenMP's loop, a fraction of a millisecond: a virtual machine takes longer to wake a core than a small operation takes.
SPINS = 10_000


def spinning(config: Mapping[str, Any]) -> dict[str, str]:
    """Return the environment in which threads spin briefly, unless a stage keeps several threads while it competes for the cores."""
    deployments = [each for application in config["applications"] for each in application.get("deployments") or []]
    threads = {(each.get("user_config") or {}).get("threads", 1) for each in deployments}
    return {"GOMP_SPINCOUNT": str(SPINS)} if threads - {1} == {"auto"} else {}
