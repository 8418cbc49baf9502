"""Refuse a pipeline that is not served, with its name and the way to add it."""

from collections.abc import Iterable
from pathlib import Path

from aiprod_components.architectures.hf.folder import Config
from aiprod_components.errors import CheckpointError

MODULAR_INDEX = "modular_model_index.json"
BLOCKS = "_blocks_class_name"
ELSEWHERE = "run it on another server behind AIPROD (docs/other-engines.md)"
GUIDE = '(ARCHITECTURE.md, "What to edit")'
MOST_QUOTED = 80  # characters of a name


def unserved_error(file: Path, index: Config, *, served: Iterable[str]) -> CheckpointError:
    """Return the error for a model_index.json whose pipeline has no row. That file, too, can name a modular one."""
    name = str(index.get("_class_name"))
    if BLOCKS in index or name.endswith("ModularPipeline"):
        return modular_error(file, index)
    return CheckpointError(
        f"{file} is of a {name[:MOST_QUOTED]}, which is not served; {ELSEWHERE}, "
        f"or add its rows to kinds.py and builds.py {GUIDE}; the served pipelines are: {', '.join(served)}"
    )


def modular_error(source: Path | str, index: Config) -> CheckpointError:
    """Return the error for a modular pipeline. One without a class of its own is named by its blocks."""
    names = [index.get("_class_name"), index.get(BLOCKS)]
    name = next((str(each) for each in names if each and each != "ModularPipeline"), "ModularPipeline")
    return CheckpointError(
        f"{source} is of a {name[:MOST_QUOTED]}, and modular pipelines are not served; name the model's standard folder "
        f"if `aiprod models` lists one, {ELSEWHERE}, or add an architecture for it {GUIDE}"
    )
