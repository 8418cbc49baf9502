"""Import the classes that a folder's index names, and build its pipeline from parts.

Classes come only from diffusers, transformers and the model's plugins. Nothing in the folder is executed.
"""

from collections.abc import Mapping
from inspect import Parameter, signature
from pathlib import Path
from typing import Any

import torch
from diffusers.guiders.guider_utils import BaseGuidance
from diffusers.models.modeling_utils import ModelMixin
from diffusers.pipelines.pipeline_utils import DiffusionPipeline
from diffusers.schedulers.scheduling_utils import SchedulerMixin
from transformers import FeatureExtractionMixin, ImageProcessingMixin, PreTrainedModel, PreTrainedTokenizerBase, ProcessorMixin

from aiprod_components.architectures.generic.description import ClassName, Index
from aiprod_components.architectures.hf.hub_folder import INDEX
from aiprod_components.architectures.hf.networks import load_errors, network_class
from aiprod_components.errors import CheckpointError
from aiprod_components.models.text.tokenizer_files import check_vocabulary

STATEFUL_CLASSES = (SchedulerMixin, BaseGuidance)  # the parts that a call changes
PROCESSORS = (PreTrainedTokenizerBase, ImageProcessingMixin, FeatureExtractionMixin, ProcessorMixin)
PLUGIN_HINT = "update the library, or list the class in a plugin (docs/extending/plugins.md)"


def pipeline_class(folder: Path, index: Index) -> Any:
    """Return the class of the pipeline. Raises CheckpointError."""
    return _import_class(index.pipeline, (DiffusionPipeline,), folder=folder, role="pipeline")


def part_class(folder: Path, index: Index, name: str) -> Any:
    """Return the class of a part. Raises CheckpointError."""
    network = PreTrainedModel if index.parts[name][0] == "transformers" else ModelMixin
    return _import_class(index.parts[name], (network, *STATEFUL_CLASSES, *PROCESSORS), folder=folder, role=name)


def _import_class(named: ClassName, bases: tuple[type, ...], *, folder: Path, role: str) -> Any:
    library, name = named
    problem = f"{folder / INDEX} has {name[:80]} of {library[:80]} as its {role}"
    try:
        found = network_class(library, name)
    except (ImportError, AttributeError) as error:
        raise CheckpointError(f"{problem}, which is not installed ({str(error)[:200]})", hint=PLUGIN_HINT) from error
    if not isinstance(found, type) or not issubclass(found, bases):
        raise CheckpointError(
            f"{problem}, which is no such class", hint=f"name a subclass of {' or '.join(each.__name__ for each in bases[:2])}"
        )
    return found


def load_without_weights(cls: Any, path: Path) -> Any:
    """Load a scheduler, a guider, a tokenizer or a processor. Raises CheckpointError."""
    with load_errors(path):
        part = cls.from_pretrained(path, local_files_only=True, **({"trust_remote_code": False} if issubclass(cls, PROCESSORS) else {}))
    if isinstance(part, PreTrainedTokenizerBase):
        check_vocabulary(path, part)
    return part


def build_pipeline(folder: Path, index: Index, parts: Mapping[str, Any], *, device: torch.device) -> Any:
    """Build the pipeline, which computes on `device`. Raises CheckpointError."""
    plain = pipeline_class(folder, index)
    taken = {name: each for name, each in signature(plain).parameters.items() if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)}
    arguments = dict.fromkeys(name for name, each in taken.items() if each.default is Parameter.empty)
    arguments |= {name: value for name, value in {**index.settings, **parts}.items() if name in taken}
    # Networks that are offloaded, or belong to another stage, would name another device.
    here = property(lambda _: device)
    try:
        return type(plain.__name__, (plain,), {"device": here, "_execution_device": here, "__module__": plain.__module__})(**arguments)
    except Exception as error:  # a constructor raises anything, such as ImportError for a package that only this pipeline needs
        reason = f"{type(error).__name__}: {' '.join(str(error).split())[:400]}"
        hint = "see that diffusers' own `from_pretrained` loads the folder here"
        raise CheckpointError(f"{plain.__name__} cannot be built from {folder} ({reason})", hint=hint) from error
