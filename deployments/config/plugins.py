"""Read the arg `plugins` of a config that is meant for other machines. This one may lack the plugins' files, or the plugins."""

import json
from collections.abc import Mapping
from contextlib import suppress
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

from aiprod_components.errors import ConfigError
from aiprod_components.plugins import Plugins, PluginUse, read_names
from aiprod_components.plugins.entry_points import GROUP

Args = Mapping[str, Any]  # a family's args


def unchecked_plugins(args: Args) -> Plugins:
    """Return a family's plugins with their options, without looking for the files that these name."""
    named = read_names(args.get("plugins"))
    return Plugins(tuple(PluginUse.of(name, options) for name, options in named.items()))


def uninstalled_plugins(args: Args) -> list[str]:
    """Return those of a family's plugins that are not installed here."""
    return [name for name in read_names(args.get("plugins")) if name not in entry_points(group=GROUP).names]


def plugin_paths(args: Args) -> dict[str, Path]:
    """Return the files and folders that the args give to plugins, by their place in the args, such as `plugins.acme.weights`.

    Defaults of options are left out, since they come with the plugin. So is a plugin that cannot be loaded; building the family says why.
    """
    paths: dict[str, Path] = {}
    for use in unchecked_plugins(args):
        given = json.loads(use.options_json)
        with suppress(ConfigError):
            for place, path in use.paths.items():
                option = place.removeprefix(f"{use.name}.").partition(".")[0]
                if option in given:
                    paths[f"plugins.{place}"] = path
    return paths
