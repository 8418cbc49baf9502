"""Validate handwritten files, such as training recipes, against pydantic models.

Typos are corrected if their meaning is clear. Keys and choices may differ in letter case, spaces
and hyphens. Numbers may be in quotes, or have a decimal comma.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Annotated, Any, get_args

from pydantic import AfterValidator, BaseModel, ConfigDict, ValidationError
from pydantic_core import ErrorDetails

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files.config_files import YamlFile, read_yaml
from aiprod_components.files.text_files import ErrorType, check_encoding, same_name

STRIPPED_CHARACTERS = " \t\n\u00a0\u202f'\"“”„‘’«»"  # whitespace and quotes that are stripped from a value
NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?", re.IGNORECASE)
DECIMAL_COMMA = re.compile(r"[+-]?(0|\d+),(\d+)")
# The words that are accepted for a boolean.
BOOLEAN_WORDS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}

EncodingName = Annotated[str, AfterValidator(check_encoding)]


class Strict(BaseModel):
    """The base class of the pydantic models of handwritten files: frozen, and unknown fields are errors."""

    model_config = ConfigDict(extra="forbid", frozen=True)


def read_model[M: BaseModel](path: str | Path, model: type[M]) -> M:
    """Read a YAML file into a model. Errors name the file, line, field, value and fix."""
    return validate_file(read_yaml(path), model)


def validate_file[M: BaseModel](file: YamlFile, model: type[M], *, error_type: ErrorType = InvalidRequestError) -> M:
    """Validate a file's content against `model`, after correcting typos. `error_type` is the exception class to raise."""
    if not isinstance(file.content, Mapping):
        raise error_type(f"{file.path} must have the fields {', '.join(model.model_fields)}, got {shown(file.content)}", field=file.path)
    if errors := correct_typos(file.content, model):
        field, message = describe_validation_error(file.content, errors[0], model)
        raise error_type(f"{file.path}: line {file.line_of(errors[0]['loc'])}: {message}", field=field)
    return model.model_validate(file.content)


def correct_typos(content: Any, model: type[BaseModel], *, strict: bool = False) -> list[ErrorDetails]:
    """Correct unambiguous typos in place, and return the errors that remain."""
    while True:
        try:
            model.model_validate(content, strict=strict)
        except ValidationError as error:
            errors = error.errors(include_url=False)
        else:
            return []
        corrected = [_correct(content, details, model) for details in errors]
        if not any(corrected):
            return errors


def matching(pattern: str, *, words: str) -> AfterValidator:
    """Return a validator that matches a text against `pattern`. Its error is "must be" followed by `words`.

    pydantic's own error would show the regular expression.
    """

    def check(text: str) -> str:
        if re.fullmatch(pattern, text) is None:
            raise ValueError(f"must be {words}")
        return text

    return AfterValidator(check)


def describe_validation_error(content: Any, error: ErrorDetails, model: type[BaseModel], *, at: str = "") -> tuple[str, str]:
    """Return the invalid field, and one line that says what is wrong and what to do. `at` is the location of the
    content itself.
    """
    location, value = _walk(content, error["loc"])
    parts = [at] if at else []
    if error["type"] == "missing":
        missing = str(error["loc"][-1])
        field = _dotted((*parts, *location, missing))
        unknown = value.keys() - known_at(model, error["loc"][:-1]) if isinstance(value, Mapping) else ()
        misspelt = near(missing, sorted(map(str, unknown)))
        hint = f"correct {misspelt}" if misspelt else "add it"
        return field, f"{field} is missing; {hint}"
    field = _dotted((*parts, *location)) or "the file"
    if error["type"] == "extra_forbidden":
        known = known_at(model, error["loc"][:-1])
        return field, f"{field} is unknown; {meant_or_all(location[-1], known, others='known are')}"
    if value is None:
        return field, f"{field} has no value; give it one, or remove the line"
    message = " ".join(error["msg"].removeprefix("Value error, ").split())
    advice = "; put it in quotes" if error["type"] == "string_type" else ""
    if isinstance(value, str) and error["type"].startswith(("float", "int")) and "," in value:
        advice = "; write it without a comma"
    if isinstance(value, Mapping) and error["type"] == "value_error":  # about a field in it, which the message names
        return field, f"{field}: {message}"
    return field, f"{field}: {message}, got {shown(value)}{advice}"


def named(key: object, known: Iterable[str]) -> str | None:
    """Return the known name that a key means."""
    return next((name for name in known if same_name(str(key), name)), None)


def near(key: object, known: Collection[str]) -> str | None:
    """Return the known name that is written most like a key, if one is alike."""
    return next(iter(get_close_matches(str(key), known, n=1, cutoff=0.75)), None)


def meant_or_all(key: object, known: Collection[str], *, others: str) -> str:
    """Ask whether a near name was meant, or else list the known ones after `others`."""
    return f"did you mean {meant}?" if (meant := near(key, known)) else f"{others} {', '.join(known)}"


def known_at(model: Any, location: tuple[int | str, ...]) -> list[str]:
    """Return the valid fields at a location in a model. Union tags and list indices in the location are skipped."""
    if isinstance(model, type) and issubclass(model, BaseModel):
        if not location:
            return list(model.model_fields)
        if location[0] in model.model_fields:
            return known_at(model.model_fields[str(location[0])].annotation, location[1:])
        return []
    found = [name for part in get_args(model) for name in known_at(part, location) or (known_at(part, location[1:]) if location else [])]
    return list(dict.fromkeys(found))


def _dotted(location: Iterable[int | str]) -> str:
    return ".".join(map(str, location))


def _walk(content: Any, location: Iterable[int | str]) -> tuple[tuple[int | str, ...], Any]:
    """Return the value at a location that pydantic names, and the location without what is not in the content, such as tags of unions."""
    found: list[int | str] = []
    for part in location:
        key: Any = part
        if (isinstance(content, Mapping) and key in content) or (isinstance(content, list) and key in range(len(content))):
            content = content[key]
            found.append(part)
    return tuple(found), content


def _correct(content: Any, error: ErrorDetails, model: type[BaseModel]) -> bool:
    """Correct the value that an error is about, and return whether that was possible."""
    location, value = _walk(content, error["loc"])
    parent: Any = _walk(content, location[:-1])[1]
    key: Any = location[-1] if location else None
    context = error.get("ctx", {})
    kind = error["type"]
    if kind == "missing":
        return _rename(value, to=str(error["loc"][-1]))
    if kind == "union_tag_not_found":
        return _rename(value, to=context["discriminator"].strip("'"))
    if kind == "extra_forbidden" and location:
        meant = named(location[-1], known_at(model, error["loc"][:-1]))
        return meant is not None and _rename(parent, to=meant)
    if kind == "union_tag_invalid":
        parent = value
        key = context["discriminator"].strip("'")
        choices = context["expected_tags"]
    else:
        choices = context.get("expected", "")
    if key is None or not isinstance(parent[key], str):
        return False
    meant = _meant(parent[key], kind, choices=re.findall(r"'([^']*)'", str(choices)))
    if meant is None or meant == parent[key]:
        return False
    parent[key] = meant
    return True


def _rename(record: Any, *, to: str) -> bool:
    found = [key for key in record if same_name(str(key), to)] if isinstance(record, dict) else []
    if len(found) != 1 or found[0] == to:
        return False
    record[to] = record.pop(found[0])
    return True


def _meant(text: str, kind: str, *, choices: list[str]) -> Any:
    """Return the choice, number or switch that a text means, None if it is unclear."""
    text = text.strip(STRIPPED_CHARACTERS)
    if kind.startswith("bool"):
        return BOOLEAN_WORDS.get(text.casefold())
    if kind.startswith(("float", "int")):
        return _number(text, whole=kind.startswith("int"))
    return named(text, choices)


def _number(text: str, *, whole: bool) -> int | float | None:
    if (comma := DECIMAL_COMMA.fullmatch(text)) and (comma[1] == "0" or len(comma[2]) != 3):  # 1,000 may be 1 or 1000
        text = text.replace(",", ".")
    if not NUMBER.fullmatch(text):
        return None
    number = float(text)
    if not whole:
        return number
    return int(number) if number.is_integer() else None
