"""Build the errors for diffusers' modular pipelines that AIPROD does not support. Each names the pipeline, and says how to add it.

An "index" is the JSON file in a model's folder that names its pipeline class: model_index.json, or MODULAR_INDEX.
"""

from collections.abc import Iterable
from pathlib import Path

from aiprod_components.architectures.hf.folder import Config
from aiprod_components.errors import CheckpointError

MODULAR_INDEX = "modular_model_index.json"
BLOCKS_CLASS_KEY = "_blocks_class_name"  # an index key that only modular pipelines have: the class of their steps ("blocks")
# Pieces of the error messages.
OTHER_SERVER_HINT = "run it on another server behind AIPROD (docs/models/other-engines.md)"
GUIDE_LINK = "(docs/internals/extending.md)"
MAX_QUOTED = 80  # characters of a class name that an error quotes


def is_modular_index(file: Path, index: Config) -> bool:
    """Return whether an index describes a modular pipeline. The file's name is not enough: a model_index.json may describe one too."""
    return file.name == MODULAR_INDEX or BLOCKS_CLASS_KEY in index or str(index.get("_class_name")).endswith("ModularPipeline")


def modular_class_name(index: Config) -> str:
    """Return a modular pipeline's class name, or that of its blocks if it has no class of its own."""
    for name in (index.get("_class_name"), index.get(BLOCKS_CLASS_KEY)):
        if name and name != "ModularPipeline":
            return str(name)[:MAX_QUOTED]
    return "ModularPipeline"


def modular_error(source: Path | str, index: Config, *, served: Iterable[str]) -> CheckpointError:
    """Return the error for a modular pipeline that has no row in `modular/kinds.py`."""
    return CheckpointError(
        f"{source} is of a {modular_class_name(index)}, which is not served; "
        "name the model's standard folder if it has one, "
        f"{OTHER_SERVER_HINT}, or add its row to modular/kinds.py {GUIDE_LINK}; the served modular pipelines are: {', '.join(served)}"
    )
