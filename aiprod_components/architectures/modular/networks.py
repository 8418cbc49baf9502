"""Load a stage's networks onto its device, for models that are published as one of diffusers' modular pipelines.

Each network is loaded only once in a process. `family.kind` is the model's row in the table of `kinds.py`.
"""

import re
from functools import partial
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.hf.fuser import make_fuser
from aiprod_components.architectures.hf.placement import check_device, prepare_encoder
from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.h3_modulations import Modulations
from aiprod_components.families.options import CONDITIONING_OFFLOAD
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.shared_networks import load_once


def load_networks(family: ModularFamily, stage: str, *, device: torch.device) -> dict[str, nn.Module]:
    """Load the networks of an encoder or a decoder. Raises CheckpointError."""

    def load(name: str) -> nn.Module:
        if name != "text_encoder":
            # With an empty `Conversion`, the option `precision` is not applied, but a file's INT8 weights stay quantized.
            network: Any = family.load(name, conversion=Conversion())
            if name == "vae":
                network.enable_tiling()  # as the models' own pipelines do
            return network.to(device)
        encoder = family.load(name, conversion=Conversion(family.options.precision))
        # Drop the text encoder's modules that no result depends on, to save memory.
        if name in family.kind.unused:
            _drop_modules(encoder, family.kind.unused[name])
        return prepare_encoder(encoder, family.options, device=device)

    return {name: load_once(StageNetwork(family, stage, name), partial(load, name), device=device) for name in family.networks_of(stage)}


def load_transformer(family: ModularFamily, name: str, *, device: torch.device) -> LoraFuser:
    """Load a transformer, ready for LoRAs. Raises CheckpointError."""

    def load() -> LoraFuser:
        transformer: Any = family.load(name, conversion=Conversion(family.options.precision))
        # Only some models have speed-ups (see `passes.py`), and `speedups.load()` imports their code.
        # The option `reference` asks for diffusers' exact results, so it rules out fused kernels.
        if family.kind.speedups is not None and not family.options.reference:
            family.kind.speedups.load().fuse_blocks(transformer)
        if family.kind.speedups is not None and family.sparsity:
            family.kind.speedups.load().attend_sparsely(transformer, family.sparsity)
        # With `offload: conditioning`, the layers that compute the AdaLN modulations stay in RAM, and `Modulations`
        # moves the rest to the device (see `h3_modulations.py`). `kind.precomputed` names those layers, if the model has any.
        if family.options.offload == CONDITIONING_OFFLOAD and family.kind.precomputed is not None:
            check_device(family.options, device)
            prepare_transformer(transformer, family.options.changed(offload="none"), device=device, move_to_device=False)
            transformer.modulations = Modulations(transformer, device)
        else:
            prepare_transformer(transformer, family.options, device=device)
        return make_fuser(transformer, family, device=device)

    return load_once(StageNetwork(family, "denoiser", name), load, device=device)


def _drop_modules(network: nn.Module, pattern: str) -> None:
    """Remove the modules whose paths match `pattern`. One that is not in a `ModuleList` becomes an identity."""
    paths = [path for path, _ in network.named_modules() if re.fullmatch(pattern, path)]
    for path in reversed(paths):
        parent, _, name = path.rpartition(".")
        if isinstance(owner := network.get_submodule(parent), nn.ModuleList):
            del owner[int(name)]
        else:
            network.set_submodule(path, nn.Identity())
