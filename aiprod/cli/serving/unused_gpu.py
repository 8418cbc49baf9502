"""a serve config on a machine with a GPU -> a warning for the stages that it leaves on the CPU"""

from collections.abc import Iterator, Sequence

from aiprod.capacity.memory.placed_stages import find_placed_stages
from aiprod_components.families.base import Family
from aiprod_components.stage_table import STAGES
from aiprod_components.stages import stages_of
from deployments.config.view import ServeConfig
from deployments.machine import has_gpu


def unused_gpu_warnings(config: ServeConfig, families: Sequence[Family]) -> Iterator[str]:
    """Yield a line for each family. Light stages are meant to do without a GPU, and models on other servers need none."""
    if not has_gpu():
        return
    placed = {(each.family, each.stage) for each in find_placed_stages(config, families)}
    for family in families:
        heavy = [stage for stage in stages_of(family) if not STAGES[stage].is_light and stage not in family.missing_weights]
        if family.architecture.outline is not None and (left := [stage for stage in heavy if (family.name, stage) not in placed]):
            which = "every stage" if left == heavy else ", ".join(left)
            command = f"aiprod serve --model {family.name}{'' if family.name == 'miniature' else ' --weights FOLDER'}"
            yield (
                f"warning: this machine has a GPU, but {family.name} computes {which} on the CPU; give stages num_gpus in their "
                f"ray_actor_options, or have a config made for this machine: {command}"
            )
