"""Read which plugins a config names, on a machine that will not serve the config and so may lack the plugins or their files."""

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
    """Return a family's plugins with their options, without checking that the files named in the options exist."""
    named = read_names(args.get("plugins"))
    return Plugins(tuple(PluginUse.of(name, options) for name, options in named.items()))


def uninstalled_plugins(args: Args) -> list[str]:
    """Return those of a family's plugins that are not installed here."""
    return [name for name in read_names(args.get("plugins")) if name not in entry_points(group=GROUP).names]


def plugin_paths(args: Args) -> dict[str, Path]:
    """Return the files and folders that plugin options name, keyed by the option, such as `plugins.acme.weights`.

    Default paths are left out, since their files come with the plugin. A plugin that fails to load is skipped, and reported elsewhere.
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
