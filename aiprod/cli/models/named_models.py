"""Resolve the model that a command names, and implement `aiprod pull`.

Commands name a model by the argument MODEL and the options `--weights`, `--arg` and `--plugin`. This module turns them into the
family's "args": the settings from which the family is built, such as `weights` and `loras`.
"""

import json
import shlex
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from aiprod.cli.exits import AsJson, err, print_json
from aiprod.cli.videos.options import dict_without_repeats
from aiprod.local.model_names import (
    DENOISER_CONFIG,
    DIFFUSERS_INDEX,
    MODEL_FILE,
    MODULAR_INDEX,
    check_args,
    holds_model,
    plugins_named_in,
    resolve_args,
    split_name,
)
from aiprod.local.model_names import split_model as split_model
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.digests import store_beside
from aiprod_components.hub.catalogue import CATALOGUE, download_of
from aiprod_components.hub.repositories import Pull, cache_of, find_name, pulling

if TYPE_CHECKING:
    from aiprod_components.families.base import Family
    from deployments.config.settings import FamilyArgs

# Help texts and options that several commands share.
MODEL_HELP = "A short name of `aiprod models`, ORG/NAME[@REVISION] on the Hugging Face Hub, or a folder. NAME=MODEL serves it as NAME."
FamilyArg = Annotated[
    list[str] | None,
    typer.Option("--arg", metavar="NAME=VALUE", help="An arg of the family, such as loras=FOLDER or transformer=FILE. Can be repeated."),
]
# For commands that take several models. `street:` selects the model that is served under the name "street".
MODELS_ARG_HELP = "An arg of every model, such as loras=FOLDER, or of one, as in street:loras=FOLDER. Can be repeated."
ModelsArg = Annotated[list[str] | None, typer.Option("--arg", metavar="[MODEL:]NAME=VALUE", help=MODELS_ARG_HELP)]
PLUGIN_HELP = "An installed plugin to load. Set its options as in --arg NAME.OPTION=VALUE. Can be repeated."
FamilyPlugin = Annotated[list[str] | None, typer.Option("--plugin", metavar="NAME", help=PLUGIN_HELP)]
ModelsPlugin = Annotated[list[str] | None, typer.Option("--plugin", metavar="[MODEL:]NAME", help=PLUGIN_HELP)]


def pull(
    model: Annotated[str, typer.Argument(help=MODEL_HELP, show_default=False)],
    arg: FamilyArg = None,
    plugin: FamilyPlugin = None,
    as_json: AsJson = False,
) -> None:
    """Download a model's newest commit into the cache of the Hugging Face Hub, and replace truncated or damaged files.

    Only the files that are needed to serve the model are downloaded.
    If MODEL is a local folder, the weights' hashes are stored in it, so that other machines that mount it need not compute them.
    """
    with pulling() as pulled:
        # MODEL may name only a part of a model, such as a LoRA. Then there is no family to build.
        if not (arg or plugin) and (folder := _pull_part(model, pulled)):
            if as_json:
                print_json({"folder": str(folder)})
            else:
                typer.echo(folder)
            return
        args = family_args(model, None, arg or (), plugins=plugin or ())  # None: this command has no `--weights`
        family = build_family(args)
        family.pull()
    _store_digests(family)
    if as_json:
        print_json({**args, "folder": str(family.weights)})
    else:
        given = {"--plugin": plugin or (), "--arg": arg or ()}
        options = "".join(f" {option} {shlex.quote(value)}" for option, values in given.items() for value in values)
        err.say(f"{family.name} is in {family.weights}; serve it with: aiprod serve {model}{options}")
        typer.echo(family.weights)


def _pull_part(model: str, pulled: Pull) -> Path | None:
    """Verify a Hub repository's cached files, and update them to the newest commit.

    Return their folder if the repository holds only a part of a model, such as a LoRA. Return None for a whole model,
    for a name that is not on the Hub, or if no file is cached.
    """
    if (name := find_name(model)) is None:
        return None
    cached_files = name.files_here()
    former_files = pulled.former[name].files_here() if name in pulled.former else []  # cached at the previous commit
    is_model = not {DIFFUSERS_INDEX, MODULAR_INDEX, MODEL_FILE, DENOISER_CONFIG}.isdisjoint(name.sizes)
    files = [file for file in dict.fromkeys(cached_files if is_model else cached_files + former_files) if file in name.sizes]
    folder = name.fetch(files)
    return None if is_model or not files else folder


def _store_digests(family: "Family") -> None:
    files = [*family.hashed_files(), *(file for file in family.lora_files.values() if file not in family.hub_names)]
    try:
        store_beside(file for file in files if file.resolve().parent.name != "blobs")  # leave huggingface_hub's cache alone
    except OSError as error:
        err.say(f"the digests are not stored beside the weights ({error}); other machines hash them at their first start")


def names_weights(model: str) -> bool:
    """Return whether a model is given as a folder, as a name on the hub, or as NAME=MODEL."""
    return "/" in model or "=" in model or holds_model(model)


def is_path(model: str) -> bool:
    """Return whether MODEL[/PIPELINE] can only mean weights to load here. A MODEL without a slash may be a server's name for it, too."""
    if split_name(model)[0] is not None:
        return True
    return any("/" in name and holds_model(name) for name in (model, model.rpartition("/")[0]))


def family_args(model: str, weights: str | None, more: Sequence[str] = (), *, plugins: Sequence[str] = ()) -> dict[str, Any]:
    """Return the args of a family from a command's model, `--weights`, `--arg` and `--plugin`. Raises AiprodError."""
    options = _read_args(more) | {"plugins": plugin_names(more, plugins)}
    return resolve_args(model, weights, options, spell=_as_option)


def plugin_names(more: Sequence[str], plugins: Sequence[str]) -> list[str]:
    """Return the plugins that a command names for its one model, by `--plugin` or by `--arg plugins=`. Raises InvalidRequestError."""
    return [*plugins_named_in(_read_args(more), spell=_as_option), *plugins]


def plugin_options(family: "Family") -> list[str]:
    """Return the words of a command line that load a family's plugins with their options."""
    words: list[str] = []
    for use in family.plugins:
        words += ["--plugin", use.name]
        for option, value in use.options_with_absolute_paths.items():
            words += ["--arg", f"{use.name}.{option}={value if isinstance(value, str) else json.dumps(value)}"]
    return words


def args_of_models(models: Sequence[str], more: Sequence[str] = (), *, plugins: Sequence[str] = ()) -> list[dict[str, Any]]:
    """Return the args of models that share a server. Raises AiprodError.

    An `--arg` is for all of them, or as MODEL:NAME=VALUE for the model of that name. So is a `--plugin`, as MODEL:NAME.
    """
    pairs = _read_args(more)
    common = {key: value for key, value in pairs.items() if ":" not in key}
    # Without plugins, since an option that a plugin requires may be given for each model alone.
    found = [resolve_args(model, None, common | {"plugins": None}, spell=_as_option) for model in models]
    names = _distinct_names(models, found)
    _check_models(pairs, names, option="arg")
    _check_models(plugins, names, option="plugin")
    for number, (model, name) in enumerate(zip(models, names, strict=True)):
        own = {key.removeprefix(f"{name}:"): value for key, value in pairs.items() if key.startswith(f"{name}:")}
        by_option = [each.removeprefix(f"{name}:") for each in plugins if ":" not in each or each.startswith(f"{name}:")]
        loaded = [*plugins_named_in(common | own, spell=_as_option), *by_option]
        if own or loaded:
            found[number] = resolve_args(model, None, common | own | {"plugins": loaded}, spell=_as_option)
        found[number]["name"] = name
    return found


def _check_models(keys: Iterable[str], names: Sequence[str], *, option: str) -> None:
    """Raise InvalidRequestError for a MODEL:NAME whose model is not among `names`."""
    for key in keys:
        if ":" in key and key.partition(":")[0] not in names:
            raise InvalidRequestError(f"--{option} {key} is for an unknown model; the models are {', '.join(names)}", field=option)


def _distinct_names(models: Sequence[str], found: Sequence[dict[str, Any]]) -> list[str]:
    """Return the models' names. Models with the same default name are named after their folders."""
    from aiprod_components.architectures import name_after_folder

    counts = Counter(args["name"] for args in found)
    names: list[str] = []
    for model, args in zip(models, found, strict=True):
        name = args["name"]
        is_typed = name in (model, split_name(model)[0])
        if counts[name] > 1 and not is_typed and "weights" in args:
            name = name_after_folder(args["weights"])
            err.say(f"{model} is called {name} here; {args['name']}={model} keeps the name that it has alone")
        if name in names:
            way_out = f"give it once, or name one as in other={split_name(model)[1]}"
            raise InvalidRequestError(f"model {name} is named twice; {way_out}", field="model")
        names.append(name)
    return names


def build_family(args: dict[str, Any]) -> "Family":
    """Build a family from the result of `family_args`. Raises AiprodError."""
    return checked(args).make()


def checked(args: dict[str, Any]) -> "FamilyArgs":
    """Validate what `family_args` returns, without reading any weights. Raises InvalidRequestError."""
    return check_args(args, spell=_as_option)


def _as_option(arg: str) -> str:
    return "--weights" if arg == "weights" else f"--arg {arg}"


def _read_args(more: Sequence[str]) -> dict[str, Any]:
    return dict_without_repeats(map(_split, more), option="--arg")


def _split(text: str) -> tuple[str, Any]:
    name, _, value = text.partition("=")
    if not value:
        raise InvalidRequestError(f"--arg must be NAME=VALUE, such as precision=float8, got {text!r}", field="arg")
    is_plugins_option = "." in name.rpartition(":")[2]
    if is_plugins_option and (value.startswith(("[", "{")) or value == "null"):  # other values are converted from text
        with suppress(ValueError):
            return name, json.loads(value)
    return name, str(Path(value).expanduser()) if value.startswith("~") else value


def list_catalogue() -> list[dict[str, Any]]:
    """Describe the models that have a short name, each with what the cache holds of it."""

    def cached_gb(repository: str) -> float:
        files = {file.resolve() for file in (cache_of(repository) / "snapshots").rglob("*") if file.is_file()}
        return round(sum(file.stat().st_size for file in files) / 1e9, 1)

    return [
        {
            "name": name,
            "repository": each.repository,
            "gigabytes": each.gigabytes,
            "licence": each.licence.name,
            "licence_limits": list(each.licence.limits),
            "licence_url": each.licence.url,
            "download": asdict(download_of(name)),
            "here_gb": cached_gb(each.repository),
        }
        for name, each in CATALOGUE.items()
    ]


def list_licences() -> list[str]:
    """Return a line for each licence of the catalogue. One with limits begins with its models."""
    lines: list[str] = []
    for licence in dict.fromkeys(each.licence for each in CATALOGUE.values()):
        names = ", ".join(name for name, each in CATALOGUE.items() if each.licence == licence)
        lines.append(f"{names}: {licence}" if licence.limits else str(licence))
    return lines
