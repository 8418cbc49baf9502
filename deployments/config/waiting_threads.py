"""Set how long a stage's idle OpenMP threads busy-wait ("spin") for the next parallel operation before they sleep."""

from deployments.config.view import ServeConfig

# This many iterations of OpenMP's spin loop take a fraction of a millisecond. Spinning pays off because, on a virtual
# machine, waking a sleeping core takes longer than running a small operation.
SPIN_COUNT = 10_000


def spin_wait_environment(config: ServeConfig) -> dict[str, str]:
    """Return the environment variables that make threads spin briefly, or no variables if threads should not spin.

    Spinning threads can stall other stages that need the same cores. Stages with `threads: auto` divide the cores among
    themselves, but a stage with a fixed number of threads ignores the others. So threads spin only if some stage has
    `threads: auto`, and no stage has a fixed number of threads above one.
    """
    thread_settings = {each.stage_config.threads for each in config.deployments}
    should_spin = thread_settings - {1} == {"auto"}  # apart from 1, "auto" is the only setting
    return {"GOMP_SPINCOUNT": str(SPIN_COUNT)} if should_spin else {}
