"""Provide the stage code that all architectures share. A stage holds the weights of some networks and answers calls.

Start with `base.py` for the interfaces, and `make_stage` below. Each architecture subclasses these stages in its own package.
Importing this package does not load torch; `make_stage` imports the stage that it makes.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.families.architecture import StageCode
from aiprod_components.families.base import Family
from aiprod_components.stage_table import STAGES, pool_of

if TYPE_CHECKING:
    import torch

    from aiprod_components.stages.distributed.rank_group import Ranks

# The stages that are the same in every architecture that has them.
# A `StageCode` takes the stage's class, and then the names of the networks that the stage loads.
PROMPT_ENHANCER = StageCode(f"{__name__}.prompt_enhancer:PromptEnhancer", exists=lambda family: family.prompt_enhancer is not None)
REWARD = StageCode(f"{__name__}.reward:Reward", ("vae",), exists=lambda family: family.has_reward)
OPTICAL_FLOW = StageCode(f"{__name__}.optical_flow:FlowEstimator", ("raft",), exists=lambda family: family.limits.max_frames > 1)


def stages_of(family: Family) -> tuple[str, ...]:
    """Return the stages that a family has, in the order in which they run."""
    code_by_stage = family.architecture.stages
    built_in = (stage for stage in STAGES if stage in code_by_stage and code_by_stage[stage].exists(family))
    return *built_in, *family.plugins.stage_names


def needs_gpu(family: Family, stage: str) -> bool:
    """Return whether a stage is too heavy for the CPU. A plugin's stage says so by its `gpu_gb`."""
    if stage in family.plugins.stage_names:
        return family.plugins.find_stage(stage)[1].gpu_gb > 0
    return not pool_of(stage).is_light


def stages_on_ranks(family: Family, stages: Iterable[str]) -> list[str]:
    """Return the stages among `stages` that can divide their work among several ranks (GPUs).

    The other stages of a multi-GPU replica run on rank 0 only. For those, `sharing_error` returns the reason.
    """
    return [stage for stage in stages if family.sharing_error(stage) is None]


class IdleStage:
    """Replaces a stage whose weights are missing, so that the same config still serves the family's other stages."""

    def __init__(self, missing: str) -> None:
        self._missing = missing  # a text that says which weights are missing, and how to get them

    def run(self, call: Any, progress: Any) -> Any:
        """Raise CheckpointError. Requests that need this stage are refused before they get here."""
        raise CheckpointError(f"this stage needs {self._missing}; then start it again")


def make_stage(name: str, family: Family, *, device: "torch.device", ranks: "Ranks | None" = None) -> Any:
    """Load the stage `name` of a family into this process. With `ranks`, load it into several processes that share its work.

    If the weights of an optional stage are missing, the result is an `IdleStage`. Raises CheckpointError if weights
    cannot be loaded, and ConfigError if the stage cannot run on several ranks.
    """
    if missing := family.missing_weights.get(name):
        return IdleStage(missing)
    if name in family.plugins.stage_names and ranks is None:
        from aiprod_components.stages.plugin_stage import make_plugin_stage  # loads torch

        return make_plugin_stage(name, family, device=device)
    if ranks is not None and (error := family.sharing_error(name)):
        raise ConfigError(error)
    if device.type != "meta":
        family.pull_helpers(name)  # downloads the helper models and LoRAs that the stage uses
    make = family.architecture.stages[name].load()
    return make(family, device=device) if ranks is None else make(family, device=device, ranks=ranks)
