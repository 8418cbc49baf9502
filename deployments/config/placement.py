"""Check the placement group of a deployment whose replica consists of several processes (ranks).

The group has one bundle of resources for each rank. The first rank is Serve's replica actor, which Serve puts into the first
bundle. That rank gets only the resources of its `ray_actor_options`, however large the bundle is. Each other rank gets a
whole bundle.
"""

from collections.abc import Iterator

from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes
from deployments.config.mistakes import Mistake, mistake
from deployments.config.view import ActorOptions, Deployment

ONE_NODE = "STRICT_PACK"  # Ray's placement strategy that keeps all bundles on one node
# Misspelt resource names, and the right ones. Ray takes a misspelt name for a custom resource, and waits for it forever.
SPELLINGS = {"cpu": "CPU", "num_cpus": "CPU", "gpu": "GPU", "num_gpus": "GPU"}
Bundle = dict[str, float]


def placement_errors(deployment: Deployment) -> Iterator[Mistake]:
    """Yield the mistakes in a deployment's placement, such as ranks on several nodes or a rank without a GPU."""
    at = deployment.qualified_name  # APPLICATION.DEPLOYMENT, with which each option's path begins
    bundles = deployment.placement_group_bundles
    strategy = deployment.placement_group_strategy
    if not bundles and strategy is not None:
        yield mistake(f"{at}.placement_group_strategy", f"is {strategy}, but there are no placement_group_bundles; add them, or remove it")
    if misspelt := [name for bundle in bundles for name in bundle if name in SPELLINGS]:
        yield mistake(f"{at}.placement_group_bundles", f"asks for {misspelt[0]}; Ray calls it {SPELLINGS[misspelt[0]]}")
    elif bundles:
        yield from _replica_errors(bundles[0], deployment.ray_actor_options, at=at)
    if len(bundles) > 1:
        yield from _rank_errors(bundles, at=at)
        if strategy != ONE_NODE:
            value = "missing, which means PACK" if strategy is None else strategy
            yield mistake(f"{at}.placement_group_strategy", f"is {value}, but ranks must be on one node; set {ONE_NODE}")
    min_ranks = deployment.user_config.get("min_ranks")  # its type is checked elsewhere
    if isinstance(min_ranks, int) and (error := min_ranks_error(min_ranks, stage=deployment.name, ranks=deployment.ranks)):
        yield Mistake(f"{at}.user_config.min_ranks", f"{at}.user_config.{error}")


def min_ranks_error(min_ranks: int | None, *, stage: str, ranks: int) -> str | None:
    """Return why `min_ranks` is invalid for a stage, or None.

    A replica's ranks can split into subgroups that work on different videos. `min_ranks` is the size of the smallest subgroup.
    """
    if min_ranks is None:
        return None
    prefix = f"min_ranks is {min_ranks}, but"
    if stage not in SAMPLING_STAGES:
        return f"{prefix} videos divide only the ranks of {', '.join(SAMPLING_STAGES)}; leave it out"
    if ranks == 1:
        return f"{prefix} the stage has one rank; give it placement_group_bundles, or leave min_ranks out"
    if min_ranks not in (sizes := subgroup_sizes(ranks)):
        return f"{prefix} {ranks} ranks divide by halving; take {', '.join(map(str, sizes))}"
    return None


def _replica_errors(bundle: Bundle, options: ActorOptions, *, at: str) -> Iterator[Mistake]:
    """Compare the replica's resources with the first bundle."""
    cpus = options.num_cpus
    gpus = options.num_gpus
    first = f"the replica's bundle (the first of placement_group_bundles) has {_text(bundle)}"
    if gpus != (has := bundle.get("GPU", 0)):
        yield mistake(f"{at}.ray_actor_options.num_gpus", f"is {gpus:g}, but {first}; set num_gpus: {has:g}")
    if cpus > (has := bundle.get("CPU", 0)):
        yield mistake(
            f"{at}.ray_actor_options.num_cpus", f"is {cpus:g}, but {first}; set at most {has:g}, or CPU: {cpus:g} in every bundle"
        )


def _rank_errors(bundles: list[Bundle], *, at: str) -> Iterator[Mistake]:
    """Check that each rank has one GPU, or none, and as much as the others: they share the work evenly."""
    for number, bundle in enumerate(bundles):
        place = f"{at}.placement_group_bundles.{number}"
        if bundle.get("GPU", 0) not in (0, 1):
            yield mistake(place, f"has {_text(bundle)}; a rank uses one GPU: give every GPU a bundle with GPU: 1")
        elif bundle != bundles[0]:
            yield mistake(place, f"has {_text(bundle)}, but the first has {_text(bundles[0])}; make all bundles equal")


def _text(bundle: Bundle) -> str:
    return ", ".join(f"{name}: {amount:g}" for name, amount in bundle.items()) or "nothing"
