"""Load the parts of a diffusers pipeline that one stage needs, and fill in the other parts with placeholders.

A part is one component of the pipeline, such as `vae` or `scheduler`. An outline is a placeholder network that has
the right config and shapes, but no real weights.
"""

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf.hub_folder import INDEX
from aiprod_components.architectures.hf.networks import load_tokenizer
from aiprod_components.architectures.hf.outline import build_from_config
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.errors import CheckpointError
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.stages.shared_networks import load_once

QUANTIZED_PARTS = ("transformer", "text_encoder")  # name prefixes of the parts that FP8 quantization applies to


def load_parts(
    family: DiffusersFamily, stage: str, *, device: torch.device, place: Callable[[Any], Any] = lambda network: network
) -> dict[str, Any]:
    """Return all parts of a pipeline by name. Only the parts that this stage uses have weights. Raises CheckpointError.

    Stages in one process share their networks. `place` moves a newly loaded network to the device, and is not called for
    a network that another stage has already loaded.

    `DiffusionPipeline.from_pretrained` is not used, because it would read the weights of all parts.
    """

    def load(name: str) -> Any:
        if not family.has_weights(name):
            return load_part(family, name)
        return load_once(StageNetwork(family, stage, name), lambda: place(load_part(family, name)), device=device)

    return outline_parts(family, {name: load(name) for name in family.parts_of(stage)}, device=device)


def outline_parts(family: DiffusersFamily, own: Mapping[str, Any], *, device: torch.device) -> dict[str, Any]:
    """Return all parts of the pipeline by name: the parts in `own`, which the stage has loaded, and placeholders for the rest."""
    return {name: own[name] if name in own else _outline(family, name, device) for name in family.parts}


def load_part(family: DiffusersFamily, name: str) -> Any:
    """Load one part of a pipeline, such as a network, a tokenizer or a scheduler. Raises CheckpointError."""
    path = family.part(name)
    if name.startswith("tokenizer"):
        return load_tokenizer(path)
    part_class = _class_of(family, name)
    if not family.has_weights(name):
        return part_class.from_pretrained(path, local_files_only=True)
    return family.load(name, conversion=Conversion(family.options.precision) if name.startswith(QUANTIZED_PARTS) else None)


def _outline(family: DiffusersFamily, name: str, device: torch.device) -> Any:
    """Return a placeholder for a part that belongs to another stage.

    A network from transformers becomes None, since the pipeline does not look at it in this stage.
    From a diffusers network, pipelines read the config, dtype and device, and sometimes a small buffer. So that network is
    built, but each weight is a single number, expanded to the weight's shape.
    """
    if not family.has_weights(name):
        return None if name.startswith("tokenizer") else load_part(family, name)
    if family.parts[name][0] == "transformers":
        return None
    part_class = _class_of(family, name)
    dtype = family.dtype_of(name)
    with torch.device("meta"):
        network: nn.Module = build_from_config(part_class, family.part(name))
    for module in network.modules():
        for key, weight in list(module.named_parameters(recurse=False)):
            number = torch.zeros((), dtype=dtype, device=device).expand(weight.shape)
            module.register_parameter(key, nn.Parameter(number, requires_grad=False))
    saved = network.state_dict().keys() - dict(network.named_parameters()).keys()
    for key, value in family.tensors(name, saved).items():
        module, _, own = key.rpartition(".")
        network.get_submodule(module).register_buffer(own, value.to(device))
    return network.eval()


def _class_of(family: DiffusersFamily, name: str) -> Any:
    library, part_class = family.parts[name]
    if (found := getattr(import_module(library), part_class, None)) is None:
        raise CheckpointError(
            f"{family.folder / INDEX} has {name} as {part_class}, which this version of {library} does not have; update it"
        )
    return found
