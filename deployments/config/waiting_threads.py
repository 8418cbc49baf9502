"""How long a stage's threads spin before they sleep, when they wait for the next parallel operation."""

from deployments.config.view import ServeConfig

# Turns of OpenMP's loop, a fraction of a millisecond: a virtual machine takes longer to wake a core than a small operation takes.
SPINS = 10_000


def spinning(config: ServeConfig) -> dict[str, str]:
    """Return the environment in which threads spin briefly, unless a stage keeps several threads while it competes for the cores."""
    threads = {each.stage_config.threads for each in config.deployments}
    return {"GOMP_SPINCOUNT": str(SPINS)} if threads - {1} == {"auto"} else {}
