"""Read the text files that people write: configs, traffic, recipes, lexicons, tables.

    bytes in UTF-8 or UTF-16 -> text whose lines end with \\n -> YAML, JSON, or the records of a table

Errors are one line: the file, the line, what is wrong, the way out. They are of the type that the caller names as `refuse`.
"""

import codecs
import csv
import io
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from aiprod_components.errors import AiprodError, InvalidRequestError, shown

Refusal = type[AiprodError]
MARKS = {codecs.BOM_UTF8: "utf-8-sig", codecs.BOM_UTF16_LE: "utf-16", codecs.BOM_UTF16_BE: "utf-16"}
# Word processors and web pages have these where a YAML file needs plain spaces: in front of a key, and after its colon.
WIDE_SPACES = re.compile(r"(?m)^[ -]*[\u00a0\u202f][\u00a0\u202f -]*|(?<=:)[\u00a0\u202f]+")
# Ten times as fast as yaml.SafeLoader and yaml.SafeDumper; a PyYAML that was built without libyaml lacks them.
FAST_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
# A part of the parser's words -> what to do.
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


def read_text(path: str | Path, *, refuse: Refusal = InvalidRequestError) -> str:
    """Return the file's text, whatever its line ends are and whether or not it has a byte order mark."""
    try:
        data = Path(path).read_bytes()
    except OSError as error:
        raise refuse(f"{path} cannot be read: {error.strerror}; name a text file", field=str(path)) from error
    encoding = next((encoding for mark, encoding in MARKS.items() if data.startswith(mark)), None) or _without_mark(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data[: error.start].count(b"\n") + 1
        raise refuse(f"{path}: line {line} is not in UTF-8; save it as UTF-8", field=str(path)) from error
    return text.replace("\ufeff", "").replace("\r\n", "\n").replace("\r", "\n")


def _without_mark(data: bytes) -> str:
    """Tell UTF-16 by the zero beside the first letter."""
    return {b"\0": "utf-16-be"}.get(data[:1], "utf-16-le" if data[1:2] == b"\0" else "utf-8")


def read_json(path: str | Path, *, refuse: Refusal = InvalidRequestError) -> Any:
    """Return the content of a JSON file."""
    text = _filled(path, refuse)
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        advice = _advice(text, error.lineno, "correct it there")
        raise refuse(f"{path}: line {error.lineno} is not JSON: {error.msg}; {advice}", field=str(path)) from error


def read_records(path: str | Path) -> list[tuple[int, dict[str, Any]]]:
    """Return the records of a table with the lines where they stand: a JSON list, a JSON object a line, or CSV with a line of names.

    The content says which of them it is, not the file's name. CSV may be separated by commas, semicolons, tabs or bars.
    """
    text = _filled(path, InvalidRequestError)
    if text.lstrip()[0] not in "[{":
        return list(_csv_records(text, path))
    if re.search(r"}\s*\n\s*{", text):
        records = _json_lines(text, path)
    else:
        content = read_json(path)
        records = [(1, record) for record in (content if isinstance(content, list) else [content])]
    for line, record in records:
        if not isinstance(record, dict):
            raise InvalidRequestError(f"{path}: line {line} must have a JSON object, got {shown(record)}", field=str(path))
    return records


def _json_lines(text: str, path: str | Path) -> list[tuple[int, Any]]:
    found: list[tuple[int, Any]] = []
    for number, line in enumerate(text.split("\n"), 1):
        try:
            found += [(number, json.loads(line))] if line.strip() else []
        except json.JSONDecodeError as error:
            raise InvalidRequestError(f"{path}: line {number} is not JSON: {error.msg}; correct it there", field=str(path)) from error
    return found


def _csv_records(text: str, path: str | Path) -> Iterator[tuple[int, dict[str, Any]]]:
    separator = max(",;\t|", key=text.split("\n", 1)[0].count)
    rows = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True)
    names, end = [name.strip() for name in next(rows)], 1
    for row in rows:
        begin, end = end + 1, rows.line_num
        if len(row) > len(names):
            message = f"{path}: line {begin} has {len(row)} fields, and {len(names)} are named; put texts in quotes"
            raise InvalidRequestError(message, field=str(path))
        if any(value.strip() for value in row):
            yield begin, {name: value.strip() for name, value in zip(names, row, strict=False) if value.strip()}


@dataclass(frozen=True)
class YamlFile:
    """The content of a YAML file, and the lines where it stands."""

    path: str
    content: Any
    node: yaml.Node

    def line_of(self, place: Iterable[int | str]) -> int:
        """Return the line of a value. An element of a list is found by its index or its `name`, and unknown parts are skipped."""
        node, line = self.node, self.node.start_mark.line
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


def same_name(one: str, other: str) -> bool:
    """Tell whether two keys differ in letter case, spaces, hyphens and underscores alone."""
    return one == other or _bare(one) == _bare(other) != ""


def _bare(name: str) -> str:
    return re.sub(r"[\W_]+", "", name).casefold()


def read_yaml(path: str | Path, *, refuse: Refusal = InvalidRequestError) -> YamlFile:
    """Return the content of a YAML file, which has one document."""
    text = WIDE_SPACES.sub(lambda found: " " * len(found[0]), _filled(path, refuse))
    try:
        try:
            content, node = _parse(text, FAST_LOADER)
        except (yaml.YAMLError, ValueError):
            content, node = _parse(text, yaml.SafeLoader)  # says better what is wrong
        if node is None:
            raise refuse(f"{path} is empty but for comments; write its keys", field=str(path))
        return YamlFile(str(path), content, node)
    except yaml.reader.ReaderError as error:
        line = text[: error.position].count("\n") + 1
        raise refuse(f"{path}: line {line} has the character {chr(int(error.character))!r}; remove it", field=str(path)) from error
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line, problem = (mark.line + 1 if mark else 1), " ".join(str(error.problem or error.context).split())
        advice = next((advice for words, advice in YAML_ADVICE.items() if words in str(error)), "correct it there")
        raise refuse(f"{path}: line {line} is not YAML: {problem}; {_advice(text, line, advice)}", field=str(path)) from error
    except ValueError as error:  # a date such as 2026-02-30
        raise refuse(f"{path} is not YAML: {error}; put such values in quotes", field=str(path)) from error


def _parse(text: str, loader_type: Any) -> tuple[Any, yaml.Node | None]:
    loader = loader_type(text)
    try:
        node = loader.get_single_node()
        return (None if node is None else loader.construct_document(node)), node
    finally:
        loader.dispose()


def _filled(path: str | Path, refuse: Refusal) -> str:
    text = read_text(path, refuse=refuse)
    if not text.strip():
        raise refuse(f"{path} is empty; write its keys, or copy an example", field=str(path))
    return text


def _advice(text: str, line: int, otherwise: str) -> str:
    """Say what to do about a text that cannot be parsed: causes that people do not see come first."""
    lines = text.split("\n")
    if fence := next((number for number, each in enumerate(lines, 1) if each.lstrip().startswith("```")), None):
        return f"line {fence} is a Markdown fence: remove it and its counterpart"
    if tabbed := next((number for number in (line, line - 1) if 0 < number <= len(lines) and re.match(r" *\t", lines[number - 1])), None):
        return f"line {tabbed} is indented with a tab: use spaces"
    return otherwise
