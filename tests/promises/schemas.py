"""Describe JSON schemas, parameters and options in words, and find what a later description lacks."""

import inspect
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any

from pydantic import BaseModel

MAX_VALUES = 12  # that are written out; a longer enumeration holds the names of a table
REQUIRED = "required"  # the one word that may go and must not come
PROTOCOLS = ("__call__", "__enter__", "__aenter__", "__iter__", "__aiter__", "__getitem__")


def fields(schema: Mapping[str, Any], document: Mapping[str, Any], *, answer: bool = False) -> dict[str, str]:
    """Every field at any depth, by its path: `stages[].replica`. Fields of alternatives are described together."""
    found: dict[str, list[str]] = {}
    for path, word in _walk(schema, document, path="", seen=(), answer=answer):
        words = found.setdefault(path, [])
        if word not in words:
            words.append(word)
    return {path: " ".join(words) for path, words in found.items()}


@cache
def model(kind: type[BaseModel]) -> dict[str, str]:
    schema = kind.model_json_schema()
    return fields(schema, schema)


def _walk(
    schema: Mapping[str, Any], document: Mapping[str, Any], *, path: str, seen: tuple[str, ...], answer: bool
) -> Iterator[tuple[str, str]]:
    more: dict[str, Any] = {"document": document, "answer": answer}
    if "$ref" in schema:
        if schema["$ref"] not in seen:
            yield from _walk(_found(schema["$ref"], document), path=path, seen=(*seen, schema["$ref"]), **more)
        return
    for option in schema.get("allOf", ()):
        yield from _walk(option, path=path, seen=seen, **more)
    alternatives = [*schema.get("anyOf", ()), *schema.get("oneOf", ())]
    for option in alternatives:
        # A field that a new alternative needs is no demand on those who use the others.
        words = _walk(option, path=path, seen=seen, **more)
        yield from (each for each in words if each[1] != REQUIRED or all(_requires(each[0], one, document) for one in alternatives))
    if path:
        yield from ((path, word) for word in _types(schema))
    for name, inner in schema.get("properties", {}).items():
        place = f"{path}.{name}" if path else name
        yield from _walk(inner, path=place, seen=seen, **more)
        if name in schema.get("required", ()):
            yield place, "always" if answer else REQUIRED
    if isinstance(items := schema.get("items"), Mapping):
        yield from _walk(items, path=f"{path}[]", seen=seen, **more)
    if isinstance(values := schema.get("additionalProperties"), Mapping):
        yield from _walk(values, path=f"{path}.*" if path else "*", seen=seen, **more)


def _requires(place: str, schema: Mapping[str, Any], document: Mapping[str, Any]) -> bool:
    schema = _found(schema["$ref"], document) if "$ref" in schema else schema
    return place.rpartition(".")[2] in schema.get("required", ()) or schema.get("type") == "null"


def _found(reference: str, document: Mapping[str, Any]) -> Any:
    for part in reference.removeprefix("#/").split("/"):
        document = document[part]
    return document


def _types(schema: Mapping[str, Any]) -> Iterator[str]:
    kind = schema.get("type", ())
    yield from [kind] if isinstance(kind, str) else kind
    values = schema.get("enum", [schema["const"]] if "const" in schema else [])
    if len(values) <= MAX_VALUES:
        yield from (str(value).replace(" ", "_") for value in values if value is not None)


def parameters(function: Callable[..., Any]) -> dict[str, str]:
    """`at-2`: may be given by place, as the second; `named`: by name."""
    found = inspect.signature(function).parameters.values()
    return {each.name: _parameter(each, place) for place, each in enumerate((each for each in found if each.name != "self"), start=1)}


def _parameter(parameter: inspect.Parameter, place: int) -> str:
    by_place = parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
    by_name = parameter.kind in (parameter.KEYWORD_ONLY, parameter.POSITIONAL_OR_KEYWORD)
    is_required = parameter.default is parameter.empty and (by_place or by_name)
    return " ".join([f"at-{place}"] * by_place + ["named"] * by_name + [REQUIRED] * is_required) or "any"


def interface(value: Any) -> dict[str, Any]:
    """Describe a function's parameters, or a class's constructor, methods and attributes."""
    if not inspect.isclass(value):
        return parameters(value) if callable(value) else {}
    ours = [kind for kind in value.__mro__ if kind is value or kind.__module__.startswith(("aiprod", "deployments"))]
    found: dict[str, Any] = {"(…)": parameters(value)}
    if issubclass(value, Exception):
        found["caught as"] = [kind.__name__ for kind in ours if not kind.__name__.startswith("_")]
    for name in sorted({name for kind in ours for name in (*vars(kind), *inspect.get_annotations(kind))}):
        if name in PROTOCOLS:
            found[name] = "method"
        elif name.startswith("_"):
            continue
        elif callable(member := getattr(value, name, None)):
            found[f"{name}(…)"] = parameters(member)
        else:
            found[name] = "property"
    return found


def options(command: Any) -> dict[str, str]:
    """A command's arguments by place, and its options by every name that they have."""
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    found = {f"argument {place}": " ".join([REQUIRED] * each.required) for place, each in enumerate(arguments, start=1)}
    for option in (each for each in command.params if each not in arguments):
        words = " ".join(["flag"] * option.is_flag + [REQUIRED] * option.required)
        found |= dict.fromkeys((*option.opts, *option.secondary_opts), words)
    return found


def gone(released: Any, now: Any, place: str = "") -> Iterator[str]:
    """What was released and is not there now, and what must be given now and had not to be."""
    if isinstance(released, Mapping):
        for name, inner in released.items():
            where = f"{place} {name}".strip()
            if name not in now:
                yield f"{where} is gone"
            else:
                yield from gone(inner, now[name], where)
        yield from (f"{place} {name} is required now" for name in now if name not in released and _is_demanded(name, now, released))
        return
    released, now = [each.split() if isinstance(each, str) else each for each in (released, now)]
    yield from (f"{place}: {word} is gone" for word in released if word not in now and word != REQUIRED)
    if REQUIRED in now and REQUIRED not in released:
        yield f"{place} is required now"


def _is_demanded(name: str, now: Mapping[str, Any], released: Mapping[str, Any]) -> bool:
    """A new part may need fields of its own; what was there before may need no new ones."""
    parent = name.rpartition(".")[0].removesuffix("[]")
    return isinstance(now[name], str) and REQUIRED in now[name].split() and (not parent or parent in released)
