"""Read the YAML and JSON files that people write, such as configs and training recipes.

Each error is one line with the file, the line number, the problem and the fix. The functions' parameter `error_type` is the
class of the exception that they raise.
"""

import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files.text_files import ErrorType, read_text, same_name

# Text pasted from word processors and web pages has no-break spaces (U+00A0, U+202F). They are replaced where YAML needs
# plain spaces. The regex matches two places: a line's indentation, including the dashes of a list, and the gap after a colon.
NO_BREAK_SPACES = re.compile(r"(?m)^[ -]*[\u00a0\u202f][\u00a0\u202f -]*|(?<=:)[\u00a0\u202f]+")
# CSafeLoader is ten times as fast as SafeLoader, but is missing if PyYAML was built without libyaml.
FAST_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
MERGE = "tag:yaml.org,2002:merge"  # the tag of YAML's merge key `<<`, which a mapping may repeat
# Advice for the user, keyed by a fragment of the parser's error message.
YAML_ADVICE = {
    "mapping values are not allowed": "give each key a line of its own, and put a value that contains ': ' in quotes",
    "could not find expected ':'": "write KEY: VALUE, with a space after the colon",
    "did not find expected": "check the brackets and quotes above this line",
    "but found '<stream end>'": "close the brackets",
    "unexpected end of stream": "close the quotes",
    "expected <block end>": "indent the keys of one block alike",
    "expected a single document": "keep one document, without a line ---",
    "could not determine a constructor": "remove the tag that begins with !",
    "cannot start any token": "put the value in quotes",
}


def read_json(path: str | Path, *, error_type: ErrorType = InvalidRequestError) -> Any:
    """Return the content of a JSON file."""
    text = _read_nonempty(path, error_type)
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        advice = _advice(text, error.lineno, "correct it there")
        raise error_type(f"{path}: line {error.lineno} is not JSON: {error.msg}; {advice}", field=str(path)) from error


class RepeatedKeyError(yaml.YAMLError):
    """A mapping has a key twice. PyYAML would drop the first value."""


class YamlLoader(FAST_LOADER):
    """The loader of every YAML file that people write. It refuses a repeated key."""

    def construct_document(self, node: yaml.Node) -> Any:
        _check_keys(node, seen=set())  # check before merges (`<<`) are resolved, since overriding a merged key is allowed
        return super().construct_document(node)


def _check_keys(node: yaml.Node, *, seen: set[yaml.Node]) -> None:
    """Raise RepeatedKeyError if any mapping below a node has a key twice."""
    if node in seen:  # an alias
        return
    seen.add(node)
    if isinstance(node, yaml.SequenceNode):
        for element in node.value:
            _check_keys(element, seen=seen)
    elif isinstance(node, yaml.MappingNode):
        lines: dict[str, int] = {}
        for key, value in node.value:
            if isinstance(key, yaml.ScalarNode) and key.tag != MERGE:
                line = key.start_mark.line + 1
                if (first := lines.get(key.value)) is not None:
                    place = f"line {line}" if first == line else f"lines {first} and {line}"
                    raise RepeatedKeyError(f"{place}: the key {shown(key.value)} is repeated; merge the two, or remove one")
                lines[key.value] = line
            _check_keys(value, seen=seen)


@dataclass(frozen=True)
class YamlFile:
    """The content of a YAML file, with the line numbers of its values."""

    path: str
    content: Any
    node: yaml.Node

    def line_of(self, place: Iterable[int | str]) -> int:
        """Return the line number of the value at `place`, a path of keys and list indices.

        A list's element can also be found by its `name` key. Parts of the path that the file lacks are skipped.
        """
        node = self.node
        line = self.node.start_mark.line
        for part in place:
            line, node = next(_children(node, str(part)), (line, node))
        return line + 1


def _children(node: yaml.Node, part: str) -> Iterator[tuple[int, yaml.Node]]:
    if isinstance(node, yaml.SequenceNode):
        for index, element in enumerate(node.value):
            if part == str(index) or any(part == child.value for _, child in _children(element, "name")):
                yield element.start_mark.line, element
    elif isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            if same_name(part, str(key.value)):
                yield key.start_mark.line, value
        for _, value in node.value:
            if isinstance(value, yaml.SequenceNode) and part != "name":
                yield from _children(value, part)


def read_yaml(path: str | Path, *, error_type: ErrorType = InvalidRequestError) -> YamlFile:
    """Return the content of a YAML file, which has one document."""
    text = NO_BREAK_SPACES.sub(lambda found: re.sub("[^-]", " ", found[0]), _read_nonempty(path, error_type))
    try:
        try:
            content, node = _parse(text, YamlLoader)
        except RepeatedKeyError as error:
            raise error_type(f"{path}: {error}", field=str(path)) from error
        except yaml.YAMLError, ValueError:
            content, node = _parse(text, yaml.SafeLoader)  # the slower loader has better error messages
        if node is None:
            raise error_type(f"{path} is empty but for comments; write its keys", field=str(path))
        return YamlFile(str(path), content, node)
    except yaml.reader.ReaderError as error:
        line = text[: error.position].count("\n") + 1
        raise error_type(f"{path}: line {line} has the character {chr(int(error.character))!r}; remove it", field=str(path)) from error
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line = mark.line + 1 if mark else 1
        problem = " ".join(str(error.problem or error.context).split())
        advice = next((advice for words, advice in YAML_ADVICE.items() if words in str(error)), "correct it there")
        raise error_type(f"{path}: line {line} is not YAML: {problem}; {_advice(text, line, advice)}", field=str(path)) from error
    except ValueError as error:  # a date such as 2026-02-30
        raise error_type(f"{path} is not YAML: {error}; put such values in quotes", field=str(path)) from error


def _parse(text: str, loader_type: Any) -> tuple[Any, yaml.Node | None]:
    loader = loader_type(text)
    try:
        node = loader.get_single_node()
        return (None if node is None else loader.construct_document(node)), node
    finally:
        loader.dispose()


def _read_nonempty(path: str | Path, error_type: ErrorType) -> str:
    text = read_text(path, error_type=error_type)
    if not text.strip():
        raise error_type(f"{path} is empty; write its keys, or copy an example", field=str(path))
    return text


def _advice(text: str, line: int, otherwise: str) -> str:
    """Return advice for a text that cannot be parsed. Causes that are invisible in an editor come first."""
    lines = text.split("\n")
    if fence := next((number for number, each in enumerate(lines, 1) if each.lstrip().startswith("```")), None):
        return f"line {fence} is a Markdown fence: remove it and its counterpart"
    if tabbed := next((number for number in (line, line - 1) if 0 < number <= len(lines) and re.match(r" *\t", lines[number - 1])), None):
        return f"line {tabbed} is indented with a tab: use spaces"
    return otherwise
