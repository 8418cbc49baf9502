"""Generate a Serve config for one machine, from the models' costs and the machine's GPUs.

The layout planner of `aiprod.capacity` decides which stages run on which GPU.
"""

import json
import math
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml

from aiprod.capacity.gpus import GPUKind, link_of
from aiprod.capacity.layouts.applications import cpu_application, machine_applications
from aiprod.capacity.layouts.costs import Costs, ModelCost
from aiprod.capacity.layouts.layout import MAX_THREADS, LayoutChoice, Machine
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.layouts.report import check_goal, summary_of
from aiprod.capacity.layouts.variants import make_family_for_layout
from aiprod.capacity.pools import pools_of
from aiprod.capacity.serve_config import with_models
from aiprod.capacity.slo import Slo
from aiprod.cli.serving.server_setup import ServerError, child_environment
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import ConfigError, UnsupportedOptionError
from aiprod_components.families.base import Family
from aiprod_components.files.user_files import check_output, write_editable
from aiprod_components.stages import stages_of
from deployments.config.serve_config import with_api_args

CORES = usable_cores()
CPU_SLOTS = 2  # jobs of each family that run at once on a machine without GPUs
APPLE = "Apple"  # the name prefix of Apple's GPUs, which have unified memory, no FP8 and no offloading

# A script that prints each GPU's name, memory in bytes, and whether it supports bfloat16.
# It runs in a child process; otherwise torch and CUDA would stay loaded in this one while the server runs.
FIND_GPUS_SCRIPT = """
import json, torch
from aiprod_components.devices.detection import lacks_bfloat16
from aiprod_components.local import best_device
kind = best_device().type
found = []
for number in range(torch.cuda.device_count() if kind == "cuda" else 0):
    gpu = torch.cuda.get_device_properties(number)
    found.append([gpu.name, gpu.total_memory, not lacks_bfloat16(f"cuda:{number}")])
if kind == "mps":
    found.append([torch.backends.mps.get_name(), torch.mps.recommended_max_memory(), True])
print(json.dumps(found))
"""


@dataclass(frozen=True)
class GeneratedConfig:
    """Holds a generated Serve config, a one-line summary of it, and the planner's chosen layout if the machine has GPUs."""

    config: dict[str, Any]
    summary: str
    choice: LayoutChoice | None = None

    def with_api_args(self, args: Mapping[str, Any]) -> "GeneratedConfig":
        """Return a copy with `args` set on the config's application `api`. Raises ConfigError if the args are invalid."""
        return replace(self, config=with_api_args(self.config, args))

    def write(self, path: Path) -> None:
        """Write the config as YAML, below a comment that says how to serve it.

        Raises InvalidRequestError if `path` is an existing file that has been edited, or that AIPROD did not write.
        """
        check_output(path, field="save")
        config_yaml = yaml.safe_dump(self.config, sort_keys=False, allow_unicode=True, width=140)
        serve_command = f"aiprod serve --config {path}"
        way_out = f"to serve it as it is, run `{serve_command}`; to plan anew, move it away, or name another file"
        content = f"# Made by `aiprod serve --model`: {self.summary}\n#   {serve_command}\n{config_yaml}"
        write_editable(path, content, way_out=way_out)


def find_gpus() -> list[GPUKind]:
    """Return the GPUs that torch can use here."""
    child = subprocess.run(
        [sys.executable, "-P", "-c", FIND_GPUS_SCRIPT], env=child_environment(), capture_output=True, text=True, check=False
    )
    if child.returncode:
        error_lines = child.stderr.strip().splitlines() or ["it ended"]
        raise ServerError(f"torch cannot say which GPUs there are: {error_lines[-1]}")
    found = json.loads(child.stdout.splitlines()[-1])
    return [GPUKind(name, memory / 1e9, has_bfloat16=has_bfloat16, nvlink=link_of(name)) for name, memory, has_bfloat16 in found]


def gpus_to_use(gpus: Sequence[GPUKind]) -> list[GPUKind]:
    """Leave out GPUs without bfloat16 if others have it: they would force the whole model into float32."""
    return [gpu for gpu in gpus if gpu.has_bfloat16] or list(gpus)


def check_bfloat16(family: Family, gpus: Sequence[GPUKind]) -> None:
    """Raise UnsupportedOptionError if a family samples in bfloat16, and none of the GPUs supports it."""
    if any(gpu.has_bfloat16 for gpu in gpus):
        return
    if error := family.options.error_without_bfloat16(gpus[0].name):
        raise UnsupportedOptionError(f"{family.name}: {error}")


def precision_for(gpus: Sequence[GPUKind], family: Family, args: Mapping[str, Any]) -> dict[str, str]:
    """Return the arg that a model needs on GPUs without bfloat16, or none.

    Raises UnsupportedOptionError if its own `args` name a precision that they lack.
    """
    if "precision" in args:
        check_bfloat16(family, gpus)
        return {}
    is_narrow = getattr(family.options, "precision", "float32") != "float32"
    has_bfloat16 = any(gpu.has_bfloat16 for gpu in gpus)
    return {"precision": "float32"} if is_narrow and not has_bfloat16 else {}


def make_cpu_config(*models: Mapping[str, Any], cpus: int = CORES) -> GeneratedConfig:
    """Make a config without GPUs for families. Raises AiprodError for weights that cannot be served."""
    families = [make_family_for_layout(args) for args in models]
    stages = {family.name: stages_of(family) for family in families}
    applications = [cpu_application(args, stages[args["name"]], threads=cpus) for args in models]
    config = with_models(_shipped(), applications, models, slots=CPU_SLOTS)
    computes_here = any(family.architecture.computes_here for family in families)
    reason = "no GPU found" if computes_here else "the model is on another server"
    return GeneratedConfig(config, f"{reason}, every stage runs on the CPU")


def make_config(
    costs: Costs,
    gpus: Sequence[GPUKind],
    *,
    cpus: float = CORES,
    ram: float = math.inf,
    pools: bool = False,
    goal: Slo | None = None,
) -> GeneratedConfig:
    """Make a config for a machine's GPUs. With `pools` each stage is a deployment, whatever that costs.

    Raises ServerError if the models do not fit, and AiprodError if no layout keeps the latency `goal`.
    """
    if gpus[0].name.startswith(APPLE):
        plain = [model.model_copy(update={"variants": model.variants[:1]}) for model in costs.models]
        costs = costs.model_copy(update={"models": tuple(plain)})
        ram = 0
    machine = Machine(cpus, ram)
    used = gpus_to_use(gpus)
    if not used[0].has_bfloat16:
        costs = costs.model_copy(update={"models": tuple(map(_with_fixed_precision, costs.models))})
    if len(used) < len(gpus):  # Ray would give a rank one of the others
        costs = costs.model_copy(update={"models": tuple(each.model_copy(update={"ranks": ()}) for each in costs.models)})
    form = "pools" if pools else None
    try:
        if goal is None:
            choice = plan_layout(costs, pools_of(used), form=form, machine=machine)
        else:
            from aiprod.capacity.layouts.latency import plan_for_goal  # other starts need no simulator

            choice = plan_for_goal(costs, pools_of(used), goal, form=form, machine=machine, only_pools=pools)
    except ConfigError as error:
        raise ServerError(f"{error.message}; AIPROD_DEVICE=cpu uses the CPU instead") from error
    check_goal(choice)
    layout = choice.layout
    # Unused GPUs come last. Since they are counted, the deployments name their own.
    by_kind = sorted(range(len(gpus)), key=lambda number: (gpus[number] not in used, gpus.index(gpus[number])))
    threads = max(int(min(MAX_THREADS, cpus / 2)), 1)
    applications = machine_applications(layout, by_kind, threads=threads)
    config = with_models(_shipped(), applications, layout.family_args, slots=layout.job_slots)
    kinds = ", ".join(f"{count} × {gpu.name}" for gpu, count in Counter(used).items())
    return GeneratedConfig(config, f"{kinds}; {summary_of(layout)}", choice)


def _with_fixed_precision(model: ModelCost) -> ModelCost:
    """Move the precision from a model's args into each variant, so that the planner does not advise to leave it out."""
    fixed = {name: value for name, value in model.args.items() if name == "precision"}
    args = {name: value for name, value in model.args.items() if name not in fixed}
    variants = tuple(each.model_copy(update={"options": {**fixed, **each.options}}) for each in model.variants)
    return model.model_copy(update={"args": args, "variants": variants})


def _shipped() -> dict[str, Any]:
    return yaml.safe_load(DEFAULT_CONFIG.read_text(encoding="utf-8"))
