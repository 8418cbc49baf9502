"""Describe what the user manual shows: routes, fields, commands, names, options, metrics and examples.

`released/COMMIT/` holds this snapshot for the last release only, and stored data for every release. After a release, run
`python -m tests.promises.surface COMMIT` in a checkout of it, and commit the result. It replaces the previous snapshot.

A field is described by its types, its values where they are few, `required` where a request must have it, and `always` where an answer
has it. A parameter has `at-1` where it may be given by place, and `named` where it may be given by name.
"""

import ast
import importlib
import inspect
import re
import shlex
import shutil
import sys
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import typer
import yaml

from aiprod.capacity.pools import Pools
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import Traffic
from aiprod.cli.main import app
from aiprod.training.miniature.objectives import COMPONENTS
from aiprod_client import video_pb2
from aiprod_components import errors
from aiprod_components.architectures import make_family
from aiprod_components.pipelines import PIPELINES, fields_of, parse_request
from aiprod_components.plan import describe
from deployments.api.http.documents import PROBLEM
from deployments.api.http.errors import CODES
from deployments.api.reference import describe_miniature
from deployments.config.autoscaling import POLICY, PolicyArgs
from deployments.config.serve_config import BUILDERS
from deployments.service.catalogue import list_models
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.problems import status_of
from deployments.telemetry.metric_table import METRICS
from tests.promises.schemas import fields, interface, model, options
from tests.support.docs import pages

ROOT = Path(__file__).parents[2]
RELEASED = Path(__file__).parent / "released"
SOURCES = ("aiprod", "aiprod_client", "aiprod_components", "deployments", "k8s")
TOOLS = ("benchmarks", "loadtests", "tests")
PUBLIC_MODULES = ("aiprod", "aiprod_client", "aiprod_client.grpc_client")
OTHER_PUBLIC_NAMES = ("aiprod_components.watermarks:detect",)
IMPORT_PATH = re.compile(r"(?<![\w./-])(?<!-m )(?:deployments|aiprod_(?:components|client|cli|capacity))(?:\.\w+)+(?::\w+)?")
VARIABLE = re.compile(r"(AIPROD|OTEL)_[A-Z_]+")
CODE = re.compile(r'\bcode"?\s*[=:]\s*"([a-z_]+)"')
RUN_MODULE = re.compile(r"\bpython3?\s+-m\s+(\w+(?:\.\w+)*)")

Surface = dict[str, Any]  # names -> names -> words


def surface() -> Surface:
    """All of it, by kind."""
    document = describe_miniature()
    sources = [path.read_text(encoding="utf-8") for folder in SOURCES for path in sorted((ROOT / folder).rglob("*.py"))]
    return {
        "http": {
            f"{method.upper()} {path}": _route(does) for path, methods in document["paths"].items() for method, does in methods.items()
        },
        "http types": dict(sorted(_http_types(document))),
        "http answers without a type": _untyped_answers(),
        "error codes": _error_codes(sources),
        "grpc": _grpc(),
        "pipelines": {name: _pipeline(name) for name in PIPELINES},
        "commands": dict(_commands(typer.main.get_command(app), "aiprod")),
        "python -m": dict(_runnable_modules()),
        "python": _python_names(),
        "serve_config": _serve_config(),
        "files": _files(),
        "metrics": {metric.name: " ".join([metric.kind, *metric.labels]) for metric in METRICS},
        "environment": sorted({name for source in filter(VARIABLE.search, sources) for name in _variables(source)}),
        "make": re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE),
        "extras": list(tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]),
    }


def _route(operation: Mapping[str, Any]) -> Surface:
    """What it takes and what it answers; problems look alike everywhere."""
    answers = [(status, answer.get("content", {"": {}})) for status, answer in sorted(operation["responses"].items())]
    found = {
        "parameters": {
            f"{each['in']} {each['name']}": _body(each, is_required=each.get("required", False)) for each in operation.get("parameters", ())
        },
        "takes": {kind: _body(body) for kind, body in operation.get("requestBody", {}).get("content", {}).items()},
        "answers": {
            f"{status} {kind}".strip(): _answer(body) for status, content in answers for kind, body in content.items() if kind != PROBLEM
        },
    }
    return {part: inner for part, inner in found.items() if inner}


def _answer(body: Mapping[str, Any]) -> str:
    """Describe an answer. One that has got a named type is still an object."""
    return f"{_body(body)} object" if "$ref" in body.get("schema", {}) else _body(body)


def _body(body: Mapping[str, Any], *, is_required: bool = False) -> str:
    """The name of its type, or its type."""
    schema = body.get("schema", {})
    if "$ref" in schema:
        return schema["$ref"].rpartition("/")[2]
    found = fields({"properties": {"it": schema}, "required": ["it"] if is_required else []}, {})
    return found.get("it", "")


def _http_types(document: Mapping[str, Any]) -> Iterator[tuple[str, Surface]]:
    """What bodies name, with all that is in it."""
    for operation in (operation for methods in document["paths"].values() for operation in methods.values()):
        for body in operation.get("requestBody", {}).get("content", {}).values():
            yield _body(body), fields(body["schema"], document)
        for body in (body for answer in operation["responses"].values() for body in answer.get("content", {}).values()):
            if "$ref" in body.get("schema", {}):
                yield _body(body), fields(body["schema"], document, answer=True)


def _untyped_answers() -> Surface:
    miniature = make_family("miniature")
    plan = describe(parse_request({"prompt": "a red ball"}, family=miniature).plan(miniature))
    models = list_models(RequestReader({miniature.name: miniature}))
    for model_ in models["data"]:
        model_["pipelines"] = {"NAME": next(iter(model_["pipelines"].values())) | {"fields": {}}}  # `http types` has them
    return {"POST /v1/plans": dict(_shape(plan)), "GET /v1/models": dict(_shape(models))}


def _shape(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Of JSON: its fields by their paths."""
    if path:
        yield path, "always"
    if isinstance(value, Mapping):
        for name, inner in value.items():
            yield from _shape(inner, f"{path}.{name}" if path else name)
    elif isinstance(value, list | tuple) and value:
        yield from _shape(value[0], f"{path}[]")


def _error_codes(sources: list[str]) -> Surface:
    """With the HTTP status that an error of this code always has."""
    named = dict.fromkeys((code for source in sources for code in CODE.findall(source)), "")
    tree = [kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.AiprodError)]
    of_tree = {kind.code: str(status_of(kind("it failed"))) for kind in tree}
    return dict(sorted((named | of_tree | {code: str(status) for status, code in CODES.items()}).items()))


def _grpc() -> Surface:
    """By the names and numbers that travel."""
    file = video_pb2.DESCRIPTOR
    return {
        **{
            f"service {service.full_name}": {each.name: _method(each) for each in service.methods}
            for service in file.services_by_name.values()
        },
        **{f"message {message.full_name}": _message(message) for message in file.message_types_by_name.values()},
        **{f"enum {kind.full_name}": {each.name: str(each.number) for each in kind.values} for kind in file.enum_types_by_name.values()},
    }


def _method(method: Any) -> str:
    streams = [
        name
        for name, is_streamed in (("takes-stream", method.client_streaming), ("answers-stream", method.server_streaming))
        if is_streamed
    ]
    return " ".join([method.input_type.full_name, method.output_type.full_name, *streams])


def _message(message: Any) -> Surface:
    return {field.name: _grpc_field(field) for field in message.fields}


def _grpc_field(field: Any) -> str:
    kind = field.message_type or field.enum_type
    name = kind.full_name if kind is not None else str(field.type)
    return f"number-{field.number} type-{name}" + " repeated" * field.is_repeated


def _pipeline(name: str) -> Surface:
    """Its request, as it is stored."""
    known = fields_of(name)
    return {path: words for path, words in model(PIPELINES[name]).items() if re.split(r"[.\[]", path)[0] in known}


def _commands(command: Any, name: str) -> Iterator[tuple[str, Surface]]:
    yield name, options(command)
    for part, inner in getattr(command, "commands", {}).items():
        yield from _commands(inner, f"{name} {part}")


def _runnable_modules() -> Iterator[tuple[str, list[str]]]:
    """Each with its options and the choices of its arguments. They are read from the source: some would start to measure at `--help`."""
    for path in (path for folder in (*SOURCES, *TOOLS) for path in sorted((ROOT / folder).rglob("*.py"))):
        source = path.read_text(encoding="utf-8")
        if path.name == "__main__.py" or '\nif __name__ == "__main__":' in source:
            name = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__main__")
            yield name, list(_arguments(source))


def _arguments(source: str) -> Iterator[str]:
    for call in ast.walk(ast.parse(source)):
        if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] in ("add_argument", "add"):
            yield from (name for name in _texts(call.args) if name.startswith("-"))
            yield from _texts(node for each in call.keywords if each.arg == "choices" for node in ast.walk(each.value))


def _texts(nodes: Iterable[ast.AST]) -> Iterator[str]:
    return (node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str))


def _python_names() -> Surface:
    found = {f"{module}.{name}": value for module in PUBLIC_MODULES for name, value in _names(module)}
    found |= {name.replace(":", "."): resolve_name(name) for name in OTHER_PUBLIC_NAMES}
    return {name: interface(value) for name, value in found.items()}


def _names(module: str) -> Iterator[tuple[str, Any]]:
    """Those that it offers: `__all__`, or what it defines itself."""
    there = importlib.import_module(module)
    names = getattr(there, "__all__", [name for name, value in vars(there).items() if getattr(value, "__module__", "") == module])
    yield from ((name, getattr(there, name)) for name in names if not name.startswith("_"))


def _serve_config() -> Surface:
    """Import path -> the arguments of its application, and its deployments with their `user_config`."""
    builders = {
        path: {"args": model(args), "deployments": {name: model(each) for name, each in all_.items()}}
        for path, (args, all_) in BUILDERS.items()
    }
    return {**builders, POLICY: model(PolicyArgs)}


def _files() -> Surface:
    """Those that commands read."""
    planner = {"traffic.yaml": Traffic, "times.yaml": Times, "pools.yaml": Pools}
    recipes = {f"recipe of {name}": recipe for name, (recipe, _) in COMPONENTS.items()}
    return {name: model(kind) for name, kind in {**planner, "k8s pools.yaml": Pools, **recipes}.items()}


def _variables(source: str) -> Iterator[str]:
    """Of the environment: texts that are such a name and nothing else."""
    return filter(VARIABLE.fullmatch, _texts(ast.walk(ast.parse(source))))


def shipped_configs() -> list[Path]:
    """The Serve configs that an operator may have copied."""
    return [ROOT / "serve_config.yaml", *ROOT.glob("examples/*/*.yaml"), *ROOT.glob("k8s/overlays/*/serve_config.yaml")]


def _in_user_manual(path: Path) -> bool:
    return "internals" not in path.relative_to(ROOT).parts


def _documented_surface() -> Surface:
    """Return the surface without the modules, variables and make targets that the user manual does not show."""
    texts = {path: text for path, text in pages.TEXTS.items() if _in_user_manual(path)}
    manual = "\n".join(texts.values())
    modules = {name for text in texts.values() if not pages.GENERATED.match(text) for name in RUN_MODULE.findall(text)}
    found = surface()
    found["python -m"] = {name: found["python -m"].get(name, []) for name in sorted(modules) if name.partition(".")[0] in SOURCES + TOOLS}
    found["environment"] = [name for name in found["environment"] if name in manual]
    found["make"] = [target for target in found["make"] if f"make {target}" in manual]
    return found


def _examples() -> Surface:
    """Return the user manual's command lines and YAML blocks, and the import paths in it and in the shipped manifests."""
    texts = {path: text for path, text in pages.TEXTS.items() if _in_user_manual(path)}
    handwritten = {path.stem for path in texts}
    commands = [words for block in pages.blocks("sh") if block.page in handwritten for words in pages.commands(block.code)]
    shipped = [path for folder in ("compose", "examples", "k8s") for path in (ROOT / folder).rglob("*") if path.suffix in (".yaml", ".env")]
    named = [*texts.values(), *(path.read_text(encoding="utf-8") for path in (*shipped, ROOT / "serve_config.yaml", ROOT / "Dockerfile"))]
    return {
        "commands": sorted({shlex.join(words) for words in commands if words[0].removeprefix(".venv/bin/") == "aiprod"}),
        "configs": {str(block): block.code for block in pages.blocks("yaml") if block.page in handwritten},
        "import paths": sorted({path for text in named for path in IMPORT_PATH.findall(text)}),
    }


def write(commit: str) -> None:
    """Replace the snapshot by one of this checkout, as the release of that commit."""
    for file in (*RELEASED.glob("*/surface.yaml"), *RELEASED.glob("*/examples.yaml")):
        file.unlink()
    for configs in RELEASED.glob("*/configs"):
        shutil.rmtree(configs)
    folder = RELEASED / commit
    folder.mkdir(exist_ok=True)
    heading = "# Written by python -m tests.promises.surface, which says what the words mean."
    for name, described in (("surface.yaml", _documented_surface()), ("examples.yaml", _examples())):
        text = yaml.safe_dump(described, sort_keys=False, allow_unicode=True, width=140)
        (folder / name).write_text(f"{heading}\n{text}", encoding="utf-8")
    candidates = [*shipped_configs(), *ROOT.glob("examples/*.yaml"), ROOT / "compose/serve_config.yaml"]
    serve_configs = [path for path in candidates if "applications" in yaml.safe_load(path.read_bytes())]
    for path in (*serve_configs, *ROOT.glob("k8s/overlays/*/pools.yaml")):
        copy = folder / "configs" / path.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)


if __name__ == "__main__":
    write(*sys.argv[1:])
