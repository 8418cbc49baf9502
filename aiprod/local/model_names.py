"""Turn the model that a user names (a name or a folder, with options) into the settings that build its family.

These settings are called "args", like the `args` of a model's application in serve_config.yaml.
"""

import os
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import exists, is_dir, is_file
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.hub.repositories import is_named, plain_name

if TYPE_CHECKING:
    from deployments.config.settings import FamilyArgs

DEFAULT_FAMILY = "miniature"
# A folder holds a model if it has one of these files. The names are repeated here, because the modules that define them are
# slow to import.
DIFFUSERS_INDEX = "model_index.json"
MODULAR_INDEX = "modular_model_index.json"
MODEL_FILE = "model.json"
DENOISER_CONFIG = "denoiser.json"

FormatArgName = Callable[[str], str]  # returns an arg's name as the user writes it, such as `--weights`, for error messages


def split_name(model: str) -> tuple[str | None, str]:
    """Split `NAME=MODEL` into the name and the model. For example, `street=my-model` is `my-model` under the name `street`.

    Without `NAME=`, the name is None. An equals sign inside a path, as in `runs/lr=0.1`, does not split the text.
    """
    name, equals, rest = model.partition("=")
    # The text is a path if a slash comes before the equals sign, or if its first component exists on disk.
    if not equals or "/" in name or os.path.lexists(model.partition("/")[0]):
        return None, model
    return name, rest


def split_model(model: str, weights: str | None = None, *, plugins: Iterable[str] = ()) -> tuple[str, str]:
    """Split `MODEL/PIPELINE`, such as `miniature/distilled`, into the model and the pipeline. Without a pipeline, that part is "".

    MODEL may contain slashes too, as a path or ORG/NAME does. `weights` is the user's `--weights`, if given.
    `plugins` names the model's plugins, whose pipelines count too. Raises ConfigError if one cannot be loaded.
    """
    from aiprod_components.architectures import FAMILIES
    from aiprod_components.pipelines import PIPELINES
    from aiprod_components.plugins import Plugins, PluginUse

    if not weights and holds_model(split_name(model)[1]):
        return model, ""
    name, slash, pipeline = model.rpartition("/")
    # The last part is a pipeline in three cases:
    # - `weights` are given separately, so MODEL is not a path;
    # - the text before the slash is the name of a known model;
    # - the text after the slash is the name of a known pipeline.
    pipelines = (*PIPELINES, *Plugins(tuple(map(PluginUse, plugins))).pipeline_names)
    ends_in_pipeline = weights or name in (*FAMILIES, *CATALOGUE) or pipeline in pipelines
    return (name, pipeline) if slash and ends_in_pipeline else (model, "")


def holds_model(folder: str) -> bool:
    """Return whether a folder has a model in diffusers' layout, or one that `aiprod train` made."""
    return any(is_file(Path(plain_name(folder)) / file) for file in (DIFFUSERS_INDEX, MODULAR_INDEX, MODEL_FILE, DENOISER_CONFIG))


def resolve_args(
    model: str,
    weights: str | None,
    options: Mapping[str, Any],
    *,
    spell: FormatArgName = str,
) -> dict[str, Any]:
    """Return a family's args, with absolute paths, and with each name on the hub pinned to a commit.

    `model` is a family's name. Without `weights`, it may also be a short name, a name on the hub, a folder, or NAME=MODEL.
    Raises AiprodError.
    """
    from aiprod_components.architectures import ARCHITECTURES, FAMILIES, HUB_ARGS, check_packages, name_family, pin_names
    from aiprod_components.families.base import RANDOM_WEIGHTS
    from aiprod_components.families.model_file import FAMILY
    from aiprod_components.miniature import SHIPPED_WEIGHTS

    for name in HUB_ARGS:
        if not isinstance(value := options.get(name, ""), str):
            raise InvalidRequestError(f"{spell(name)} must be a path or a name on the hub, got {value!r}", field=name)
    chosen, source = split_name(model)
    if chosen is not None:
        _check_naming(model, weights or options.get("weights"), spell=spell)
        model = chosen
        weights = source
    if weights == DEFAULT_FAMILY and not holds_model(DEFAULT_FAMILY):
        weights = str(SHIPPED_WEIGHTS)
    if weights is None and model not in FAMILIES and (is_named(model) or "/" in model or exists(Path(model))):
        weights = model
        model = ""
    weights = weights and plain_name(weights)
    if weights is not None and weights != RANDOM_WEIGHTS and not _is_folder(weights):
        if model and chosen is None:
            way_out = f"name the one with the weights of {model}"
            raise InvalidRequestError(f"{spell('weights')} {weights} is not a folder; {way_out}", field="weights")
        for_a_file = f"name the whole model with {spell('transformer')}=FILE"
        way_out = for_a_file if Path(weights).is_file() else "`aiprod models` lists names"
        raise InvalidRequestError(f"{weights} is not a folder; {way_out}", field="model")
    is_given_by_weights = (chosen or not model) and weights != RANDOM_WEIGHTS
    if is_given_by_weights and not ARCHITECTURES[FAMILY].recognizes({"weights": weights}):
        check_packages(f"model {weights}")  # before anything is fetched
    if "loras" in options and not _is_folder(options["loras"]):
        given = f"{spell('loras')}={options['loras']}"
        raise InvalidRequestError(f"{given} is not a folder; name the one that has the files", field="loras")
    args = pin_names(model, {"weights": weights, **_with_plugin_options(options, spell=spell)})
    files = (*HUB_ARGS, "magnitudes")
    paths = {key: str(Path(args[key]).absolute()) for key in files if isinstance(args.get(key), str) and Path(args[key]).exists()}
    return {"name": model or name_family(args["weights"])} | args | paths


def plugins_named_in(options: Mapping[str, Any], *, spell: FormatArgName = str) -> dict[str, dict[str, Any]]:
    """Return the plugins of the option `plugins`, each with its own options. Raises InvalidRequestError."""
    from aiprod_components.plugins import read_names

    try:
        return {name: dict(own or {}) for name, own in read_names(options.get("plugins")).items()}
    except (TypeError, ValueError) as error:
        problem = f"{spell('plugins')} must be a list of names, or map each name to its options, got {options['plugins']!r}"
        raise InvalidRequestError(problem, field="plugins") from error


def _with_plugin_options(options: Mapping[str, Any], *, spell: FormatArgName) -> dict[str, Any]:
    """Return the options with each PLUGIN.OPTION moved into `plugins`, and with absolute paths there. Raises AiprodError."""
    from aiprod_components.plugins import Plugins

    plugins = plugins_named_in(options, spell=spell)
    others: dict[str, Any] = {}
    for key, value in options.items():
        plugin, _, option = key.rpartition(".")
        if plugin in plugins:
            plugins[plugin][option] = value
        elif key != "plugins":
            others[key] = value
    if not plugins:
        return others
    from deployments.service.parsing.request_reader import check_plugin_fields

    loaded = Plugins.load(plugins)
    check_plugin_fields(loaded)
    return others | {"plugins": {use.name: use.options_with_absolute_paths for use in loaded}}


def _check_naming(model: str, weights: str | None, *, spell: FormatArgName) -> None:
    """Raise InvalidRequestError unless NAME=MODEL has both parts, and nothing else names weights."""
    if not all(split_name(model)):
        way_out = "write NAME=MODEL, such as street=my-model"
        raise InvalidRequestError(f"model {model!r} lacks a part; {way_out}", field="model")
    if weights is not None:
        problem = f"{model} and {spell('weights')} both name the weights"
        raise InvalidRequestError(f"{problem}; leave one out", field="weights")


def _is_folder(name: str) -> bool:
    """Return whether it is a folder here, or may be one on the hub."""
    return is_named(name) or is_dir(Path(name))


def check_args(args: Mapping[str, Any], *, spell: FormatArgName = str) -> "FamilyArgs":
    """Validate a family's args without reading any weights. Raises InvalidRequestError."""
    from aiprod_components.pipelines.request.field_errors import validated
    from deployments.config.settings import FamilyArgs

    for name in args:
        if name not in FamilyArgs.model_fields:
            if plugin := name.rpartition(".")[0]:
                raise InvalidRequestError(
                    f"{spell(name)} is for a plugin that {args['name']} lacks; name the plugin {plugin} too", field=name
                )
            known = ", ".join(FamilyArgs.model_fields)
            raise InvalidRequestError(f"{spell(name)} is unknown; the args are {known}", field=name)
    return validated(FamilyArgs, args)
