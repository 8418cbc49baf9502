"""Check the folder of one of diffusers' modular pipelines, look up its model in `kinds.py`, and build the model's family.

The folder has a subfolder for each part of the model, such as `vae`, and an index file that lists the parts. The index
may point to other repositories, and may name the parts' classes. Both are ignored: the parts are read from the folder
itself, with the classes from `kinds.py`. Only the text encoder may come from elsewhere, through the option `text_model`.
"""

import logging
from dataclasses import replace
from pathlib import Path

from aiprod_components.architectures.hf.family import check_packages, check_single_files
from aiprod_components.architectures.hf.folder import check_tokenizer, check_weights, open_weights, read_json, shapes_of
from aiprod_components.architectures.hf.hub_folder import fetch_index, fetch_top_level_file, open_folder, title_of
from aiprod_components.architectures.hf.unserved import MODULAR_INDEX, is_modular_index, modular_error
from aiprod_components.architectures.modular.distillation import (
    GATE_LAYER,
    SETTINGS_FILE,
    UNDISTILLED,
    USUAL_SPARSITY,
    guess_distillation,
    read_distillation,
)
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.kinds import KINDS
from aiprod_components.architectures.modular.options import STACKED, ModularOptions
from aiprod_components.calls import Guidance
from aiprod_components.errors import CheckpointError, ConfigError, checkpoint_errors
from aiprod_components.families.base import SamplingDefaults
from aiprod_components.hub.repositories import fetch_folder, find_name, is_named

log = logging.getLogger(__name__)


def make(name: str, weights: str, options: ModularOptions) -> ModularFamily:
    """Build the family `name` from the model folder `weights`, which may be on the hub.

    Raises CheckpointError for the folder, and ConfigError for options that the model does not support.
    """
    check_packages(f"model {name}")
    file = fetch_index(weights)
    index = {} if file is None else read_json(file)
    if file is None or not is_modular_index(file, index):
        raise CheckpointError(f"{weights} has no {MODULAR_INDEX}; name the folder of {name} in the layout of diffusers")
    if (kind := KINDS.get(str(index.get("_class_name")))) is None:
        raise modular_error(weights, index, served=KINDS)
    # A model may have several transformers for different tasks. The workflow says which is served; the first is the default.
    workflow = options.workflow or next(iter(kind.workflows))
    if workflow not in kind.workflows:
        raise ConfigError(f"workflow {workflow!r} is unknown; it is one of {', '.join(kind.workflows)}")
    # The option `cache` skips transformer blocks. The code for that is in a model's `speedups` (see `passes.py`).
    if options.cache and kind.speedups is None:
        raise ConfigError(f"cache cannot skip the blocks of {kind.title}; leave it out")
    folder, hub = open_folder(weights, takes_modular=True)  # `hub` is the model's name on the hub, or None for a local folder
    text_folder = None if options.text_model is None else fetch_folder(options.text_model, with_weights=False)
    if text_folder is None and not (folder / "text_encoder").is_dir():
        way_out = "fetch that folder, or name a model as text_model: for JoyAI-Echo google/gemma-3-12b-it"
        raise CheckpointError(f"{weights} has no text_encoder; {way_out}")
    family = ModularFamily(
        name=name,
        title=f"{kind.title} {workflow}: {title_of(folder)}, {options.precision}",
        licence=kind.licence.name,
        grid=kind.grid,
        limits=kind.limits,
        sampling=SamplingDefaults(num_inference_steps=kind.steps, guidance=Guidance(scale=1.0), negative_prompt=""),
        video=kind.video,
        frame_rates=(kind.video.frame_rate,),
        has_one_rate=True,
        weights=folder,
        hub=hub,
        components={},
        options=options,
        kind=kind,
        workflow=kind.workflows[workflow],
        settings={key: value for key, value in index.items() if isinstance(value, int | float)},
        text_folder=text_folder,
        text_hub=None if options.text_model is None else find_name(options.text_model),
    ).chained_by_frames(overlap=1)
    if family.is_gguf("transformer"):
        raise CheckpointError(f"transformer {options.transformer} is GGUF, which is not read for {kind.title}; name a .safetensors file")
    with checkpoint_errors(folder):
        check_single_files(family)
        check_tokenizer(family.part("tokenizer"))
        for part, config in kind.other_parts.items():
            _check_config(family, part, config)
        for network in filter(family.has, kind.networks):
            _check_config(family, network, "config.json")
            if not family.is_deferred(network):
                check_weights(family.part(network))
        return _as_trained(family, weights)


def _as_trained(family: ModularFamily, weights: str) -> ModularFamily:
    """Return the family with its transformer's own steps and attention. Raises ConfigError for options that contradict it."""
    options = family.options
    if not family.kind.has_sparse_versions:
        if options.sparsity or options.qkv_layout != STACKED:
            raise ConfigError(f"sparsity and qkv_layout are for MiniMax H3, and {family.name} is {family.kind.title}; leave them out")
        return family
    if options.transformer is not None:
        file = Path(options.transformer.partition("@")[0] if is_named(options.transformer) else options.transformer)
        if options.workflow is None and (other := family.other_workflow(file)):
            raise ConfigError(f"transformer {file} is, by its name, for workflow {other}; add workflow: {other}")
        distillation = guess_distillation(file)
    else:
        contract = fetch_top_level_file(weights, SETTINGS_FILE)
        distillation = UNDISTILLED if contract is None else read_distillation(contract)
    return replace(family, distillation=distillation, sparsity=_sparsity_of(family, trained=distillation.sparsity))


def _sparsity_of(family: ModularFamily, *, trained: float | None) -> float:
    """Return the sparsity to serve with: the option's, else the `trained` one if the weights have sparse attention's gates.

    Weights on the hub are judged by their contract or name alone, because all nodes must agree, whatever they have
    downloaded.
    """
    if family.options.sparsity is not None:
        return family.options.sparsity
    (name,) = family.networks_of("denoiser")
    file = family.single_file(name)
    if family.hub_of(name) is not None if file is None else is_named(file):
        return trained or 0.0
    keys = shapes_of(family.part(name)) if file is None else open_weights(Path(file)).entries
    if not any(GATE_LAYER in key for key in keys):
        if trained:
            log.warning(
                "%s looks like a FastH3, but lacks %s and runs dense; set sparsity: 0 if that is meant",
                file or family.part(name),
                GATE_LAYER,
            )
        return 0.0
    return USUAL_SPARSITY if trained is None else trained


def _check_config(family: ModularFamily, name: str, file_name: str) -> None:
    file = family.part(name) / file_name
    config = read_json(file)
    for key, expected in family.kind.configs.get(name, {}).items():
        if config.get(key, expected) != expected:
            raise CheckpointError(f"{file} has {key} {str(config[key])[:80]}, and only {expected} is served; fetch the official folder")
