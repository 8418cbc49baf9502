"""Import a plugin by its entry point, check its declaration, and hash its code."""

import hashlib
import json
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from importlib.metadata import EntryPoint, PackageNotFoundError, entry_points, version
from importlib.util import find_spec
from pathlib import Path
from pkgutil import resolve_name
from typing import cast

from pydantic import BaseModel, ValidationError

from aiprod_components.declarations import LATENTS, PLUGIN_INPUTS, PLUGIN_POOL, Plugin, Sampler, Stage
from aiprod_components.errors import ConfigError
from aiprod_components.files.digests import digests_of_files
from aiprod_components.files.presence import walk_files
from aiprod_components.graph import BUILT_IN

GROUP = "aiprod.plugins"
VALID_NAME = re.compile(r"[a-z][a-z0-9_]{0,39}")  # the name of a plugin's stage or pipeline
CLASS_PATH = re.compile(r"[\w.]+:\w+")
RESERVED_DEPLOYMENT_NAMES = ("family", "ingress", "dispatcher", "moderator", "stages")  # no stage may have these names


@dataclass(frozen=True)
class Bundled:
    """A plugin that comes with AIPROD: its record, its request fields, and the libraries whose versions can change its results."""

    path: str
    fields: tuple[str, ...]
    libraries: tuple[str, ...]


BUNDLED = {
    "interpolation": Bundled("aiprod_components.finishing:INTERPOLATION", ("output_fps", "frame_multiplier"), ("opencv-python-headless",)),
    "upscaling": Bundled("aiprod_components.finishing:UPSCALING", ("upscale_by",), ("spandrel",)),
}


@dataclass(frozen=True)
class _Loaded:
    plugin: Plugin
    digest: str


def load_plugin(name: str) -> Plugin:
    """Return an installed plugin. Raises ConfigError if it is missing, cannot be imported, or is declared wrongly."""
    return _load(name).plugin


def digest_of_plugin(name: str) -> str:
    """Return a hash of the files of the plugin's packages, and of the versions of the libraries that it requires.

    It is taken when the plugin is imported, so it describes the code that this process runs.
    """
    return _load(name).digest


def find_sampler(qualified: str) -> Sampler | None:
    """Return the plugin's sampler that a call names as PLUGIN:NAME. None: it names a built-in one."""
    plugin, _, name = qualified.rpartition(":")
    return load_plugin(plugin).samplers[name] if plugin else None


@cache
def _load(name: str) -> _Loaded:
    if (bundled := BUNDLED.get(name)) is not None:  # every fingerprint covers its code already
        return _Loaded(resolve_name(bundled.path), json.dumps(list(map(_version_of, bundled.libraries))))
    entry = _find_entry(name)
    try:
        plugin = entry.load()
    except (Exception, SystemExit) as error:
        problem = f"plugin {name} cannot be imported from {entry.value} ({type(error).__name__}: {error})"
        raise ConfigError(problem, hint="correct its package, or leave the plugin out") from error
    if not isinstance(plugin, Plugin):
        raise ConfigError(f"plugin {name}: {entry.value} is a {type(plugin).__name__}", hint="name an `aiprod.plugins.Plugin` there")
    for problem in _problems(plugin):
        raise ConfigError(f"plugin {name}: {problem}")
    return _Loaded(plugin, _digest(entry, plugin))


def _find_entry(name: str) -> EntryPoint:
    installed = entry_points(group=GROUP)
    found = {entry.value: entry for entry in installed.select(name=name)}
    if len(found) > 1:
        raise ConfigError(f"plugin {name} is both {' and '.join(found)}", hint="uninstall one of their packages")
    if not found:
        others = f"; installed are {', '.join(sorted(installed.names))}" if installed.names else ""
        way_out = f"install its package on every node, which declares it in the entry point group {GROUP}{others}"
        way_out += f"; AIPROD itself has {' and '.join(BUNDLED)}"
        raise ConfigError(f"plugin {name!r} is not installed in {sys.prefix}", hint=way_out)
    return next(iter(found.values()))


def _problems(plugin: Plugin) -> Iterator[str]:
    """Describe what is wrong with a declaration, each with the way out."""
    stages = [*(stage.name for stage in BUILT_IN.stages), *RESERVED_DEPLOYMENT_NAMES]
    pipelines = [pipeline.name for pipeline in BUILT_IN.pipelines]
    for kind, parts, taken in (("stage", plugin.stages, stages), ("pipeline", plugin.pipelines, pipelines)):
        for part in parts:
            if not VALID_NAME.fullmatch(part.name):
                yield f"{part.name!r} cannot name a {kind}; take small letters, digits and underscores"
            if part.name in taken:
                yield f"there is a {kind} {part.name} already; choose another name"
            taken.append(part.name)
    for stage in plugin.stages:
        yield from (f"stage {stage.name} {problem}" for problem in _stage_problems(stage))
    for name, sampler in plugin.samplers.items():
        if not isinstance(cast(object, sampler), Sampler):  # a plugin need not be type-checked
            yield f"sampler {name} is a {type(sampler).__name__}; write Sampler(code, evaluations=...)"
    for code in plugin.diffusers:
        if not isinstance(code, type) and not (isinstance(code, str) and CLASS_PATH.fullmatch(code)):
            yield f'diffusers lists {code!r}; list classes, or their paths as "package.module:Class"'
    if len(plugin.classes) < len(plugin.diffusers):
        yield "diffusers lists two classes of one name; rename one, since a folder names only the class"
    for name, field in ({} if plugin.fields is None else plugin.fields.model_fields).items():
        if field.is_required():
            yield f"field {name} has no default; give it one, since requests need not know the plugin"
        if field.alias or field.validation_alias:
            yield f"field {name} has an alias; name the field as requests do"
    if plugin.fields is not None and (problem := json_round_trip_problem(plugin.fields())):
        yield problem


def json_round_trip_problem(fields: BaseModel) -> str | None:
    """Say why a plugin's fields would change on their way to its stage, or return None. They travel as JSON, and are validated again."""
    try:
        again = type(fields).model_validate_json(fields.model_dump_json(round_trip=True))
        changed = [name for name, value in fields if getattr(again, name) != value]
    except ValidationError as error:
        changed = [".".join(map(str, error.errors()[0]["loc"]))]
    if not changed:
        return None
    way_out = "its validators must leave their own results as they are, and it cannot be secret, excluded or infinite"
    return f"field {changed[0]} changes when it is stored as JSON and read again; {way_out}"


def _stage_problems(stage: Stage) -> Iterator[str]:
    if stage.takes not in PLUGIN_INPUTS:
        yield f"takes {stage.takes!r}; write one of {', '.join(PLUGIN_INPUTS)}"
    if stage.code is None:
        yield 'has no code; name its class, or "package.module:Class"'
    if stage.takes == LATENTS and stage.shape is not Stage.shape:
        yield "changes the shape of latents; change the shape in a stage on frames"
    if stage.pool != PLUGIN_POOL:
        yield "has a pool; set its replicas and limits in the serve config"
    if stage.cost <= 0 or stage.gpu_gb < 0:
        yield f"has cost {stage.cost:g} and gpu_gb {stage.gpu_gb:g}; write a cost above 0, and gpu_gb of at least 0"


def _digest(entry: EntryPoint, plugin: Plugin) -> str:
    modules = [entry.module, *(code if isinstance(code, str) else getattr(code, "__module__", "") for code in plugin.code)]
    if (distribution := entry.dist) is not None:  # its other modules; an editable install lists them only in top_level.txt
        modules += (distribution.read_text("top_level.txt") or "").split()
        modules += [file.parts[0] for file in distribution.files or () if file.suffix == ".py" and not file.name.startswith("__editable")]
    packages = sorted({re.split("[.:]", module)[0] for module in modules} - {*sys.stdlib_module_names, ""})
    files = {name: file for package in packages for name, file in _files_of(package)}
    contents = dict(zip(files, digests_of_files(list(files.values())), strict=True))
    required = [re.split(r"[^\w.-]", line)[0] for line in (entry.dist and entry.dist.requires) or ()]
    versions = {name: _version_of(name) for name in required}
    return hashlib.sha256(json.dumps([contents, versions, entry.dist and entry.dist.version], sort_keys=True).encode()).hexdigest()


def _files_of(package: str) -> Iterator[tuple[str, Path]]:
    """Yield a top-level package's code and data, each with a name that is equal on all machines."""
    if (spec := find_spec(package)) is None:
        return
    if spec.submodule_search_locations is None:  # a single module
        yield package, Path(spec.origin or "")
    for folder in map(Path, spec.submodule_search_locations or ()):
        for file in walk_files(folder):
            relative = file.relative_to(folder)
            if not any(part.startswith(".") or part == "__pycache__" for part in relative.parts):
                yield f"{package}/{relative.as_posix()}", file


def _version_of(library: str) -> str | None:
    try:
        return version(library).partition("+")[0]  # without the build, such as +cu128, which differs among nodes
    except PackageNotFoundError:  # an extra that is not installed
        return None
