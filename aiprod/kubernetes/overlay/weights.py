"""Find out where Kubernetes pods get a family's weights.

Pods download the weights that the config names on the Hugging Face Hub. Weights with a local path must be on a volume.
"""

import json
import math
from collections.abc import Mapping
from typing import Any

from aiprod_components.architectures import HUB_ARGS
from aiprod_components.families.base import RANDOM_WEIGHTS
from aiprod_components.hub.catalogue import CATALOGUE, download_of, or_default, short_name
from aiprod_components.hub.repositories import NAME, find_name
from deployments.config.plugins import plugin_paths

Args = Mapping[str, Any]  # a model family's args in the Serve config


def hub_names(args: Args) -> dict[str, str]:
    """Return the args whose values name weights on the hub."""
    return {arg: source for arg, source in _sources(args).items() if _is_on_hub(source)}


def local_paths(args: Args) -> dict[str, str]:
    """Return the args whose values name a local file or folder, including the options of plugins."""
    # The arg `magnitudes` names the file with MagCache's tables for step skipping. That file is always local.
    magcache_file = {"magnitudes": args["magnitudes"]} if args.get("magnitudes") else {}
    of_plugins = {place: str(path) for place, path in plugin_paths(args).items()}
    return {arg: source for arg, source in _sources(args).items() if not _is_on_hub(source)} | magcache_file | of_plugins


def catalogue_name(source: str) -> str | None:
    """Return a model's short name in the catalogue that `aiprod models` prints, or None if the model is not listed there.

    `source` is either that short name or the model's ORG/NAME on the Hub. It may end with @REVISION.
    """
    name = source.partition("@")[0]
    return name if name in CATALOGUE else short_name(name)


def download_gigabytes(source: str) -> int:
    """Return an upper bound of a model's download size. Raises CheckpointError."""
    if short := catalogue_name(source):
        return download_of(short).most_gb
    on_hub = find_name(source)  # None for a local path, which needs no download; `sizes` has the bytes of each file
    return math.ceil(sum(on_hub.sizes.values()) / 1e9) if on_hub else 0


def pull_command(args: Args) -> list[str]:
    """Return the command that fetches all weights of a family. It loads no plugin, since those fetch nothing."""
    command = ["aiprod", "pull", args["name"]]
    for arg, value in args.items():
        if arg not in ("name", "plugins") and isinstance(value, str | int | float):
            text = value if isinstance(value, str) else json.dumps(value)
            command += ["--arg", f"{arg}={text}"]
    return command


def _sources(args: Args) -> dict[str, str]:
    """Return the args that name weights, each with its value.

    The value `default` is replaced by its repository on the Hub. A model from the catalogue needs no arg `weights`;
    its name is returned as that arg.
    """
    given = [arg for arg in HUB_ARGS if args.get(arg) not in (None, RANDOM_WEIGHTS)]
    sources = {arg: or_default(args[arg], part=arg) for arg in given}
    if args["name"] in CATALOGUE and not args.get("weights") and not args.get("url"):
        sources["weights"] = args["name"]
    return sources


def _is_on_hub(source: str) -> bool:
    """Decide by the name's form alone, because the folders of this machine say nothing about those of a pod."""
    return catalogue_name(source) is not None or NAME.fullmatch(source) is not None
