"""Set how long a stage's OpenMP threads spin before they sleep, while they wait for the next parallel operation."""

from deployments.config.view import ServeConfig

# The iterations of OpenMP's spin loop, which take a fraction of a millisecond. Spinning pays off because a virtual machine
# takes longer to wake a sleeping core than to run a small operation.
SPIN_COUNT = 10_000


def spin_wait_environment(config: ServeConfig) -> dict[str, str]:
    """Return the environment variables that make threads spin briefly.

    They are set only if some stage has `threads: auto`, and no stage has a fixed number of threads above one.
    """
    threads = {each.stage_config.threads for each in config.deployments}
    should_spin = threads - {1} == {"auto"}
    return {"GOMP_SPINCOUNT": str(SPIN_COUNT)} if should_spin else {}
