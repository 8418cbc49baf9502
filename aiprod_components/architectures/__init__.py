"""Choose the architecture that serves a model, and build the model's family from its config args.

An architecture is the code for one kind of model; a family describes one model, with its weights and limits. Each architecture is a
subpackage here that exports a record named `ARCHITECTURE` (see `families/architecture.py`). Code outside this package reaches them only
through these records. `hf/` is not an architecture: it holds the code shared by those built on diffusers and transformers. Start at
`make_family`.
"""

import os
import re
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from difflib import get_close_matches
from importlib import import_module
from pathlib import Path
from typing import Any

from aiprod_components.architectures.hf.family import check_packages as check_packages
from aiprod_components.architectures.hf.folder import read_json
from aiprod_components.architectures.hf.hub_folder import INDEX, check_not_original, fetch_index, title_of
from aiprod_components.architectures.hf.plugin_classes import names_plugin_class
from aiprod_components.errors import CheckpointError, ConfigError, UnknownModelError
from aiprod_components.families.architecture import ACCELERATION_ARGS, COMMON_ARGS, LORA_BUDGET_ARGS, Architecture, Lazy
from aiprod_components.families.base import (
    ACCELERATIONS,
    FLOW_STAGE,
    HELPER_MODEL_STAGES,
    NO_ACCELERATION,
    RANDOM_WEIGHTS,
    REFINING_STAGES,
    Family,
)
from aiprod_components.families.magnitudes import read_tables
from aiprod_components.families.model_file import MODEL_FILE
from aiprod_components.hub.catalogue import CATALOGUE, PublishedModel, or_default, short_name
from aiprod_components.hub.repositories import fetch_headers, fetch_model, find_name, is_named, pinned
from aiprod_components.media.output.options import ENCODING_ARGS, Encoding
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.flow.raft_published import find_raft
from aiprod_components.models.tensor_file import TensorFile, copy_errors
from aiprod_components.models.tiny_decoder_file import ENDINGS, SAFETENSORS
from aiprod_components.plugins import Plugins, read_names
from aiprod_components.stages import stages_of

# The subpackages, in the order in which they are asked: the first architecture that recognizes a model serves it.
SUBPACKAGES = ("remote", "aiprod", "ltx2", "modular", "diffusers", "generic")
ARCHITECTURES: dict[str, Architecture[Family]] = {name: import_module(f"{__name__}.{name}").ARCHITECTURE for name in SUBPACKAGES}
# Maps the name of each built-in family, such as "miniature", to the architecture that serves it.
FAMILIES = {name: architecture for architecture in ARCHITECTURES.values() for name in architecture.names}
# This environment variable may name an extra `Architecture` record, as "module:name". Benchmarks use it to serve
# simulated models. The extra architecture is asked first, and has no options of its own.
EXTRA_ARCHITECTURE_VARIABLE = "AIPROD_ARCHITECTURE"

VALID_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}")  # a valid model name
# Of the args that all models accept (`COMMON_ARGS`), these are not looked up on the Hugging Face Hub by `pin_names`.
_NON_HUB_ARGS = ("watermark", "flow_estimator", "plugins", *ACCELERATION_ARGS, *LORA_BUDGET_ARGS, *ENCODING_ARGS)
# The config args whose values may name something on the Hub.
HUB_ARGS = (
    *(key for key in COMMON_ARGS if key not in _NON_HUB_ARGS),
    *(key for architecture in ARCHITECTURES.values() for key in architecture.options.hub_options),
)
RESERVED_NAMES = ("api",)  # names that no model may take: `api` is the API's Serve application
# The block cache skips a transformer's blocks where their output would change little. The option `cache` is its
# threshold: the higher the threshold, the more is skipped. A `cache` above this constant gives the operator a warning.
# The demo model (the miniature) loses quality from 0.2; other models may tolerate more.
HIGH_CACHE_THRESHOLD = 0.5


def make_family(name: str, **args: Any) -> Family:
    """Build the family `name` from its config args. An arg that is None has its default.

    `args` has both the args that all models accept (`COMMON_ARGS`) and the options of the model's architecture.
    Raises UnknownModelError for an unknown name, CheckpointError for weights that cannot be served, and ConfigError
    for invalid options.
    """
    set_args = pin_names(name, args)  # drops the args that are None, and pins each name on the Hub to one commit
    architecture = _architecture_for(name, set_args)
    options = architecture.options(**{key: value for key, value in set_args.items() if key not in COMMON_ARGS})
    encoding = Encoding(**{key: set_args[key] for key in ENCODING_ARGS if key in set_args})
    weights = set_args.get("weights")
    plugins = _load_plugins(set_args)
    # While weights are still being copied into the folder, `copy_errors` reports a missing file as a transient error.
    with nullcontext() if weights is None else copy_errors(Path(weights)):
        make = architecture.make.load()  # imports the function at its first use
        family = make(name, weights, options, plugins) if architecture.loads_plugin_classes else make(name, weights, options)
    # `unsupported_fields` has an error message for each request field that the model does not support.
    if "loras" in set_args and (reason := family.unsupported_fields.get("loras")):
        raise ConfigError(f"model {reason}")
    if "reward" in set_args and "reward" not in architecture.stages:
        raise ConfigError(f"reward chooses between drafts, and {name} makes none; leave it out")
    family = _with_helpers(replace(family, watermark=set_args.get("watermark"), encoding=encoding), set_args)
    family = replace(family, **{key: set_args[key] for key in LORA_BUDGET_ARGS if key in set_args})
    family = _with_plugins(family, plugins)
    family = _with_flow(family, set_args.get("flow_estimator"))
    family = _with_acceleration(family, set_args)
    missing = family.missing_for(REFINING_STAGES)
    warnings = [family.warning, f"pipelines that refine are off: they need {missing}" if missing else None]
    warnings += [_replaced_loras(family), _large_cache(set_args.get("cache", 0.0))]
    return replace(family, warning="; ".join(filter(None, warnings)) or None)


def _load_plugins(given: Mapping[str, Any]) -> Plugins:
    """Load the plugins that the args name. Raises ConfigError."""
    return Plugins.load(read_names(given.get("plugins") or None))


def _with_plugins(family: Family, plugins: Plugins) -> Family:
    """Add plugins to a family. Raises ConfigError."""
    if not plugins:
        return family
    from aiprod_components.pipelines import request_classes  # a replica without plugins needs no pipelines

    family = replace(family, plugins=plugins)
    request_classes(family)  # refuses a plugin that takes a built-in name
    return family


def _with_helpers(family: Family, given: Mapping[str, Any]) -> Family:
    """Add the folders of LoRAs and helper models to a family. For those on the hub, fetch only configs and headers."""
    folders = dict[str, Path]()
    hub_names = dict(family.hub_names)
    for arg in (arg for arg in ("loras", *HELPER_MODEL_STAGES) if arg in given):
        if (name := find_name(given[arg])) is None:
            folders[arg] = Path(given[arg])
            continue
        folders[arg], files = fetch_headers(name) if arg == "loras" else (fetch_model(name, with_weights=False), {})
        hub_names |= {folders[arg]: name, **files}
    return replace(family, hub_names=hub_names, lora_folder=folders.pop("loras", None), **folders)


def _with_acceleration(family: Family, given: Mapping[str, Any]) -> Family:
    """Add the default of `acceleration`, and the files by which requests leave work out. Raises ConfigError and CheckpointError."""
    if (acceleration := given.get("acceleration", NO_ACCELERATION)) not in ACCELERATIONS:
        raise ConfigError(f"acceleration {acceleration!r} is unknown; write none (exact) or regular (fast)")
    family = _with_magnitudes(replace(family, acceleration=acceleration), given)
    return _with_tiny_decoder(family, given.get("tiny_decoder"))


def _with_magnitudes(family: Family, given: Mapping[str, Any]) -> Family:
    """Add the operator's tables of magnitudes. Raises ConfigError."""
    if "magnitudes" not in given:
        return family
    if given.get("cache"):
        raise ConfigError(f"magnitudes and cache {given['cache']:g} both decide which blocks are skipped; leave one of them out")
    if not (file := Path(given["magnitudes"])).is_file():
        raise ConfigError(f"magnitudes {file} is no file; name one that `aiprod calibrate` has written")
    return replace(family, magnitudes=read_tables(file))


def _with_flow(family: Family, estimator: str | None = None) -> Family:
    """Choose the weights for optical flow: those that are named, else the family's own, else the shipped ones."""
    if estimator is not None:
        if FLOW_STAGE not in stages_of(family):
            raise ConfigError(f"flow_estimator is for optical flow, which {family.name} does not offer; leave it out")
        return replace(family, flow_estimator=find_raft(estimator))
    if FLOW_STAGE in stages_of(family) and not family.has("raft"):
        return replace(family, replaced_folders={**family.replaced_folders, "raft": SHIPPED_WEIGHTS})
    return family


def _with_tiny_decoder(family: Family, given: str | None) -> Family:
    """Add the file of a tiny decoder. Its tensors are checked by the header where that is here, and else when a stage loads them."""
    if given is None:
        return family
    if (latents := family.tiny_decoder_format) is None:
        raise ConfigError(
            f"tiny_decoder is for Wan, SkyReels, LTX-2, MiniMax-H3 and AIPROD v2, and {family.name} is none of them; leave it out"
        )
    name = find_name(given)
    file = Path(given) if name is None else name.local_path
    if file.suffix not in ENDINGS or not (file.is_file() if name is None else "" in name.sizes):
        forms = f"{' or '.join(ENDINGS)} file, here or as ORG/NAME/FILE on the hub"
        raise CheckpointError(f"tiny_decoder {given} is no {forms}; {latents.way_out}, and name its path")
    latents.check_name(file)
    if name is None and file.suffix == SAFETENSORS:
        latents.config_in(TensorFile(file).shapes, file)
    return replace(family, tiny_decoder=file, hub_names={**family.hub_names, **({} if name is None else {file: name})})


def pin_names(name: str, args: Mapping[str, Any]) -> dict[str, Any]:
    """Return the args that are given, with every name on the hub at one commit. A family with a short name has that model's weights.

    Weights of the catalogue bring the parts that are published apart from them.
    """
    set_args = {key: value for key, value in args.items() if value is not None}
    if name in CATALOGUE and "weights" not in set_args and not any(each.recognizes(set_args) for each in ARCHITECTURES.values()):
        set_args["weights"] = CATALOGUE[name].repository
    set_args |= {key: pinned(or_default(set_args[key], part=key)) for key in HUB_ARGS if key in set_args}
    parts = published.args if (published := _published(set_args)) else {}
    return set_args | {key: pinned(part) for key, part in parts.items() if key not in set_args}


def _published(given: Mapping[str, Any]) -> PublishedModel | None:
    """Return the entry of the catalogue whose weights the pinned args name."""
    weights = given.get("weights", "")
    return CATALOGUE.get(short_name(weights) or "") if is_named(weights) else None


def name_family(weights: str) -> str:
    """Return the default name of a folder's model, or of one on the hub. Raises CheckpointError."""
    hub_name = find_name(weights)
    if short := hub_name and short_name(hub_name.repository):
        return short
    claiming = (each for each in ARCHITECTURES.values() if each.recognizes({"weights": weights}))
    architecture = next(claiming, None)
    return (architecture and architecture.default_name(weights)) or name_after_folder(weights)


def name_after_folder(weights: str) -> str:
    """Make a model's name from that of its folder or repository. Raises CheckpointError."""
    hub_name = find_name(weights)
    title = title_of(Path(weights) if hub_name is None else hub_name.local_path)
    name = re.sub(r"[^a-z0-9._]+", "-", title.lower()).removesuffix("-diffusers").strip("-._")[:63]
    return name or "model"


def family_without_weights(name: str, *, hint: str = "", options: Mapping[str, Any] | None = None) -> Family | None:
    """Describe a published model that is not here, so that requests can be planned but not run. None: it is known only by its weights.

    `hint` may tell its version, as the name of a folder or a pipeline does.
    """
    describe = FAMILIES[name].without_weights if name in FAMILIES else None
    if describe is None:
        return None
    set_args = {key: value for key, value in (options or {}).items() if value is not None}
    return _with_acceleration(_with_flow(_with_plugins(describe.load()(hint, set_args), _load_plugins(set_args))), set_args)


def _architecture_for(name: str, given: Mapping[str, Any]) -> Architecture[Family]:
    """Return the architecture that serves a family.

    Raises UnknownModelError, CheckpointError, and ConfigError for args that it does not take.
    """
    published = _published(given)
    listed = published and published.architecture
    added = [Lazy[Architecture[Family]](path).load()] if (path := os.environ.get(EXTRA_ARCHITECTURE_VARIABLE)) else []
    known = (*added, *ARCHITECTURES.values())
    if given.get("weights", RANDOM_WEIGHTS) != RANDOM_WEIGHTS and names_plugin_class(given):  # a tuned path would not run that class
        known = tuple(each for each in known if each.loads_plugin_classes)
    found = next((each for each in known if name in each.names or each.name == listed or each.recognizes(given)), None)
    if found is None:
        near = [each for each in CATALOGUE if each.startswith(name.lower())] or get_close_matches(name, CATALOGUE, n=1, cutoff=0.7)
        others = f"`aiprod models` lists published ones{f', such as {near[0]}' if near else ''}"
        raise UnknownModelError(f"model family {name!r} is unknown; the families are {', '.join(FAMILIES)}; {others}", field="model")
    own = found.options.names()
    claimed = next((option for option in own if option in given), "weights")
    if FAMILIES.get(name, found) is not found and found.names:
        problem = f"name {name} is kept for another architecture than that of {given['weights']}"
        raise CheckpointError(f"{problem}; give the model a name of its own")
    if unknown := [option for option in given if option not in (*own, *found.common_args)]:
        if not found.names and "weights" in found.common_args and "weights" in given:
            _check_readable(given["weights"])
        raise ConfigError(
            "; ".join(found.unknown_arg_error.format(option=each, name=name, options=", ".join(own), claimed=claimed) for each in unknown)
        )
    if FAMILIES.get(name, found) is not found:
        raise ConfigError(f"{name} is the name of a family without option {claimed}; leave it out, or give the model a name of its own")
    if name in RESERVED_NAMES:
        raise ConfigError(f"name {name!r} cannot be a model's, since the server uses it; choose another, as in my-{name}=FOLDER")
    if not VALID_NAME.fullmatch(name):
        raise ConfigError(f"name {name!r} cannot be a model's; take small letters, digits, dots and dashes, such as wan-2.2")
    return found


def _check_readable(weights: str) -> None:
    """Raise CheckpointError for weights that tell no architecture, so that their options are not blamed."""
    if (index := fetch_index(weights)) is None:
        check_not_original(Path(weights))
        problem = f"{weights} has no {INDEX} and no {MODEL_FILE}"
        raise CheckpointError(f"{problem}; name the folder that holds one of them")
    read_json(index)


def _replaced_loras(family: Family) -> str | None:
    """Say which LoRAs beside the weights are replaced by the operator's own; None: none."""
    if family.weights is None or family.lora_folder is None:
        return None
    beside, own = (
        {file.name: file.resolve() for file in folder.glob("*.safetensors")} for folder in (family.weights / "loras", family.lora_folder)
    )
    replaced = sorted(name for name in own if name in beside and own[name] != beside[name])
    return f"{', '.join(replaced)} in {family.lora_folder} replace LoRAs beside its weights; rename them to have both" if replaced else None


def _large_cache(cache: float) -> str | None:
    """Return a warning for a threshold of the block cache that is far above the useful ones, or None."""
    if cache <= HIGH_CACHE_THRESHOLD:
        return None
    return f"cache {cache:g} skips most blocks in nearly every step, which spoils videos; write a threshold such as 0.1, or 0 for off"
