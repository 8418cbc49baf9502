"""Load the plugins that a family's args name, and look up what they add to the family.

A plugin is a `Plugin` record that an installed package offers as an entry point. Each process builds its families from
the same args, so each loads the same plugins. No table of the process is changed: a plugin belongs to the families that name it.
"""

import json
import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, is_dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from pydantic import BaseModel, Secret, SecretBytes, SecretStr, ValidationError
from pydantic_core import to_jsonable_python

from aiprod_components.declarations import PLUGIN_INPUTS, Plugin, Stage
from aiprod_components.errors import AiprodError, ConfigError, PluginError
from aiprod_components.plugins.entry_points import load_plugin

log = logging.getLogger(__name__)

# A config names plugins in a list, or in a mapping from their names to their options.
NamedPlugins = Mapping[str, Mapping[str, Any] | None]


class Empty(BaseModel):
    """The fields or options of a plugin that declares none."""


@dataclass(frozen=True)
class PluginUse:
    """A plugin with its options. It holds only text, so a family can be compared and sent to other processes."""

    name: str
    options_json: str = "{}"

    @classmethod
    def of(cls, name: str, options: Mapping[str, Any] | None) -> Self:
        """Only the options' names are sorted: inside a value, such as a chain of filters, the order may matter."""
        return cls(name, json.dumps(dict(sorted((options or {}).items())), default=str))

    @property
    def plugin(self) -> Plugin:
        return load_plugin(self.name)

    @property
    def fields_model(self) -> type[BaseModel]:
        return self.plugin.fields or Empty

    @property
    def options(self) -> BaseModel:
        """Raises ConfigError for unknown or invalid options."""
        model = self.plugin.options or Empty
        given = json.loads(self.options_json)
        if unknown := [name for name in given if name not in model.model_fields]:
            known = f"its options are {', '.join(model.model_fields)}" if model.model_fields else "it has none"
            raise ConfigError(f"plugin {self.name} has no option {unknown[0]}", hint=known)
        try:
            return model.model_validate(given)
        except ValidationError as error:
            first = error.errors()[0]
            option = ".".join(map(str, first["loc"]))
            got = "" if first["type"] == "missing" else f", got {first['input']!r}"
            raise ConfigError(f"option {option} of plugin {self.name}: {first['msg']}{got}", hint="set it in the plugin's args") from error

    @property
    def paths(self) -> dict[str, Path]:
        """The files and folders that its options name, by their place in the options."""
        return dict(_paths_in(self.options.model_dump(), place=self.name))

    @property
    def options_with_absolute_paths(self) -> dict[str, Any]:
        """The options that the config sets, for a process that runs in another folder."""
        absolute = {place: str(path.absolute()) for place, path in self.paths.items()}
        return _with_replaced(json.loads(self.options_json), absolute, place=self.name)

    @property
    def options_without_paths(self) -> str:
        """The options' values as JSON, defaults too. Paths are left out: a file counts by its content, wherever it lies."""
        # Also as they are given, since a validator may turn one into an object that JSON cannot describe.
        given = _with_replaced(json.loads(self.options_json), dict.fromkeys(self.paths), place=self.name)
        return json.dumps([given, _without_paths(self.options)])


def _without_paths(value: Any) -> Any:
    """Return a value as JSON data that is equal in all processes."""
    if isinstance(value, Path):
        return None
    if isinstance(value, Secret | SecretStr | SecretBytes):
        return _without_paths(value.get_secret_value())
    if isinstance(value, BaseModel):
        return [type(value).__name__, _without_paths(dict(iter(value)))]  # `iter`: it may have a field named `keys`
    if is_dataclass(value) and not isinstance(value, type):
        return _without_paths(asdict(value))
    if isinstance(value, dict):
        return [[_without_paths(key), _without_paths(item)] for key, item in value.items()]
    if isinstance(value, set | frozenset):
        return sorted(map(_without_paths, value), key=json.dumps)
    if isinstance(value, list | tuple):
        return list(map(_without_paths, value))
    return to_jsonable_python(value, bytes_mode="hex", fallback=lambda unknown: type(unknown).__name__)


def _with_replaced(value: Any, replacements: Mapping[str, object], *, place: str) -> Any:
    """Return JSON data with the values at some places replaced. A place is written as in `acme.weights.0`."""
    if place in replacements:
        return replacements[place]
    if isinstance(value, dict):
        return {key: _with_replaced(item, replacements, place=f"{place}.{key}") for key, item in value.items()}
    if isinstance(value, list):
        return [_with_replaced(item, replacements, place=f"{place}.{index}") for index, item in enumerate(value)]
    return value


def _paths_in(value: Any, *, place: str) -> Iterator[tuple[str, Path]]:
    if isinstance(value, Path):
        yield place, value
    elif isinstance(value, set | frozenset):
        yield from ((f"{place}.{item}", item) for item in value if isinstance(item, Path))
    elif isinstance(value, dict | list | tuple):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _paths_in(item, place=f"{place}.{key}")


@dataclass(frozen=True)
class Plugins:
    """The plugins of one family, in the order of its args."""

    uses: tuple[PluginUse, ...] = ()

    @classmethod
    def load(cls, named: NamedPlugins) -> Self:
        """Load plugins, and check their options. Raises ConfigError."""
        plugins = cls(tuple(PluginUse.of(name, options) for name, options in named.items()))
        owners: dict[tuple[str, str], str] = {}
        for use in plugins:
            for part in _parts_of(use):
                if owners.setdefault(part, use.name) != use.name:
                    raise ConfigError(f"plugins {owners[part]} and {use.name} both add the {' '.join(part)}", hint="load only one of them")
            for option, path in use.paths.items():
                if not path.exists():
                    raise ConfigError(f"option {option} is {path}, which does not exist", hint="name a file or folder that every node has")
        return plugins

    def __iter__(self) -> Iterator[PluginUse]:
        return iter(self.uses)

    def __bool__(self) -> bool:
        return bool(self.uses)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(use.name for use in self)

    @cached_property
    def stage_names(self) -> tuple[str, ...]:
        """The names of their stages, in the order in which they run: on latents, on frames, and then on the file."""
        stages = [stage for use in self for stage in use.plugin.stages]
        return tuple(stage.name for stage in sorted(stages, key=lambda stage: PLUGIN_INPUTS.index(stage.takes)))

    @property
    def field_names(self) -> tuple[str, ...]:
        return tuple(name for use in self for name in use.fields_model.model_fields)

    @property
    def pipeline_names(self) -> tuple[str, ...]:
        return tuple(pipeline.name for use in self for pipeline in use.plugin.pipelines)

    def find_stage(self, name: str) -> tuple[PluginUse, Stage]:
        """Return one of `stage_names` with its plugin."""
        return next((use, stage) for use in self for stage in use.plugin.stages if stage.name == name)

    def owner_of(self, kind: str, name: str | None) -> str | None:
        """Return the plugin that adds the "pipeline", "scheduler", "sampler", "guider" or "class" of this name, or None."""
        return next((use.name for use in self if (kind, name) in _parts_of(use)), None)

    def qualified(self, kind: str, name: str) -> str:
        """Return the name by which a call names a sampler or a guider: PLUGIN:NAME, or a built-in one's own."""
        return name if (owner := self.owner_of(kind, name)) is None else f"{owner}:{name}"


def _parts_of(use: PluginUse) -> list[tuple[str, str]]:
    """Return the kind and name of everything that a plugin adds."""
    plugin = use.plugin
    names = {
        "stage": [stage.name for stage in plugin.stages],
        "pipeline": [pipeline.name for pipeline in plugin.pipelines],
        "field": use.fields_model.model_fields,
        "scheduler": plugin.schedulers,
        "sampler": plugin.samplers,
        "guider": plugin.guiders,
        "class": plugin.classes,
    }
    return [(kind, name) for kind in names for name in names[kind]]


def stages_added_by(named: Any) -> tuple[str, ...] | None:
    """Return the stages of the plugins that a config's raw arg `plugins` names, or None if one cannot be loaded here."""
    try:
        return Plugins(tuple(PluginUse(name) for name in read_names(named))).stage_names
    except ConfigError, ValueError:
        return None


def read_names(named: Any) -> NamedPlugins:
    """Return the arg `plugins` as a mapping. It may also be a list of names, or names with commas between them. Raises ValueError."""
    if isinstance(named, str):
        named = [name.strip() for name in named.split(",")]
    if named is None or (isinstance(named, Mapping | list | tuple) and all(isinstance(name, str) for name in named)):
        return named if isinstance(named, Mapping) else dict.fromkeys(named or ())
    raise ValueError("must be a list of names, or map each name to its options")


@contextmanager
def wrap_plugin_errors(part: str) -> Iterator[None]:
    """Turn whatever a plugin's code raises into a PluginError that names `part`, such as "stage logo of plugin acme".

    AIPROD's own errors pass, such as a cancellation or the plugin's refusal of a request.
    Callers that look for a full or lost GPU find it as the error's cause.
    """
    try:
        yield
    except AiprodError:
        raise
    except (Exception, SystemExit) as error:
        log.exception("%s failed", part)
        # The error's text may name the server's files, so clients get only its class.
        raise PluginError(f"{part} failed with {type(error).__name__}", hint="the log has the traceback") from error
