"""Detect whether a model's index (`model_index.json`) names a class that a plugin declares in `Plugin(diffusers=[...])`.

The index can only select a declared class by its name. It cannot make the server import any other code.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from aiprod_components.architectures.hf.folder import Config, read_json
from aiprod_components.architectures.hf.hub_folder import fetch_index
from aiprod_components.errors import CheckpointError
from aiprod_components.plugins import Plugins, read_names

PLUGIN_LIBRARY = "plugin:"  # in a (library, class) pair, the library of a plugin's class is "plugin:NAME"


def parts_in(index: Config) -> dict[str, list[Any]]:
    """Return the index's entries for the model's parts, such as `vae`. A valid entry is [library, class]."""
    return {name: entry for name, entry in index.items() if not name.startswith("_") and _names_class(entry)}


def _names_class(entry: Any) -> bool:
    """Return whether an entry is a list that begins with a string. A list of numbers is a pipeline setting, not a part."""
    return isinstance(entry, list) and any(isinstance(item, str) for item in entry[:1])


def names_plugin_class(args: Mapping[str, Any]) -> bool:
    """Return whether a model's index names a class from one of the model's plugins. Raises ConfigError if a plugin fails to load."""
    if not args.get("plugins"):
        return False
    plugins = Plugins.load(read_names(args["plugins"]))
    with suppress(CheckpointError, OSError):  # opening the model reports the error
        if any(use.plugin.diffusers for use in plugins) and (file := fetch_index(args["weights"])) is not None:
            index = read_json(file)
            names = [index.get("_class_name"), *(entry[-1] for entry in parts_in(index).values())]
            return any(plugins.owner_of("class", str(name)) for name in names)
    return False
