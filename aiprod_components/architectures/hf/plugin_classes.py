"""Find the classes that a folder's index names among those that plugins list in `Plugin(diffusers=[...])`.

The index only chooses by name. What is imported is what the plugin has declared.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from aiprod_components.architectures.hf.folder import Config, read_json
from aiprod_components.architectures.hf.hub_folder import fetch_index
from aiprod_components.errors import CheckpointError
from aiprod_components.plugins import Plugins, read_names

PLUGIN_LIBRARY = "plugin:"  # with a plugin's name after it, this stands in the place of a library


def parts_in(index: Config) -> dict[str, list[Any]]:
    """Return an index's entry for each part that the folder has. A valid one is [library, class]."""
    return {name: entry for name, entry in index.items() if not name.startswith("_") and _names_class(entry)}


def _names_class(entry: Any) -> bool:
    """Return whether an entry is a part's. A setting of the pipeline may be a list too, of numbers."""
    return isinstance(entry, list) and any(isinstance(item, str) for item in entry[:1])


def names_plugin_class(args: Mapping[str, Any]) -> bool:
    """Return whether a model's index names a class of one of its plugins. Raises ConfigError if they cannot be loaded."""
    if not args.get("plugins"):
        return False
    plugins = Plugins.load(read_names(args["plugins"]))
    with suppress(CheckpointError, OSError):  # opening the model reports the error
        if any(use.plugin.diffusers for use in plugins) and (file := fetch_index(args["weights"])) is not None:
            index = read_json(file)
            names = [index.get("_class_name"), *(entry[-1] for entry in parts_in(index).values())]
            return any(plugins.owner_of("class", str(name)) for name in names)
    return False
