"""Read a user's table, such as a list of prompts or training clips, from JSON.

The file may be a JSON list, JSON lines, or one object that holds the rows.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files.tables.records import Columns, Record, Table, find_column

# What may separate values: spaces, commas, comments, Markdown fences.
BETWEEN_VALUES = re.compile(r"([\s,]+|(#|//|```).*)*+")
# Matches the start of an object or a list. A list's "[" must be followed by an object, a list, a string, a digit,
# a comment or "]". So a CSV line such as `[intro] a cat` does not match.
JSON_START = re.compile(r"""{|\[\s*([][{"\d]|//|#)""")
# Tells JSON lines from one pretty-printed object: in JSON lines, more text follows the first "{" on the same line.
JSON_LINES_START = re.compile(r"{.*\S")

KeyedRows = list[tuple[str, Any]]  # (key, row) pairs, as from {"intro": ROW}; the rows of a JSON list have the key ""


class _RepeatedNameError(ValueError):
    """A JSON object has two values for one key. `json` would silently drop the first value, which may be a whole row."""


def _as_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a dict from a JSON object's pairs. Raises _RepeatedNameError if a key has two different values."""
    result: dict[str, Any] = {}
    for name, value in pairs:
        # `is not` comes first because NaN is unequal to itself, and would look like a second value.
        if result.setdefault(name, value) is not value and result[name] != value:
            raise _RepeatedNameError(f"has the key {shown(name)} twice; give each value its own")
    return result


# `strict=False` allows literal tabs and line breaks inside strings.
JSON_DECODER = json.JSONDecoder(strict=False, object_pairs_hook=_as_object)


def is_json(text: str) -> bool:
    return bool(JSON_START.match(text, skip_to_value(text, 0)))


def skip_to_value(text: str, at: int) -> int:
    """Return the index at which the next JSON value begins, from index `at` on, or the text's length if none follows."""
    between = BETWEEN_VALUES.match(text, at)
    return at if between is None else between.end()


def read_json_table(text: str, path: str | Path, columns: Columns) -> Table:
    """Read a table from JSON text.

    In JSON lines, a broken line becomes a record with an error. Other broken JSON raises InvalidRequestError.
    """
    begin = skip_to_value(text, 0)
    try:
        values = list(_values_in(text))
    except (ValueError, RecursionError) as error:
        if isinstance(error, _RepeatedNameError) or not JSON_LINES_START.match(text, begin):
            line = f": line {error.lineno}" if isinstance(error, json.JSONDecodeError) else ""
            raise InvalidRequestError(f"{path}{line} {_describe(error)}", field=str(path)) from error
        return Table(list(_read_line_by_line(text, columns)))
    if text[begin] == "{" and len(values) == 1:
        return _read_object(*values[0], columns)
    return Table([_as_record(line, value, columns) for line, value in values])


def _values_in(text: str) -> Iterator[tuple[int, Any]]:
    """Yield the elements of a list, or else values that follow one another, each with its line."""
    at = skip_to_value(text, 0)
    is_list = text.startswith("[", at)
    at += is_list
    line = 1
    counted = 0
    while (at := skip_to_value(text, at)) < len(text) or is_list:
        if is_list and text.startswith("]", at):
            is_list = False
            at += 1
            continue
        line += text.count("\n", counted, at)
        counted = at
        value, at = JSON_DECODER.raw_decode(text, at)
        yield line, value


def _read_line_by_line(text: str, columns: Columns) -> Iterator[Record]:
    for number, line in enumerate(text.split("\n"), 1):
        try:
            yield from [_as_record(number, value, columns) for _, value in _values_in(line)]
        except (ValueError, RecursionError) as error:
            yield Record(number, {}, _describe(error))


def _describe(error: Exception) -> str:
    if isinstance(error, json.JSONDecodeError):
        return f"is not JSON: {error.msg}; correct it there"
    return str(error) if isinstance(error, _RepeatedNameError) else "has a value that is too long or too deep; remove it"


def _as_record(line: int, value: Any, columns: Columns, *, key: str = "") -> Record:
    """Return the record of an object. A text stands for the cell of the needed column."""
    if isinstance(value, dict):
        return Record(line, value, key=key)
    if columns and isinstance(value, str):
        return Record(line, {str(columns[0][0]): value}, key=key)
    return Record(line, {}, f"must have a JSON object, got {shown(value)}")


def _read_object(line: int, whole: dict[str, Any], columns: Columns) -> Table:
    """Read a file that is one object. A key beside the rows that may hold more prompts becomes a record with an error."""
    rows, others = _rows_of(whole, columns)
    records = [_as_record(line, row, columns, key=key) for key, row in rows]
    suspects = [name for name in others if len(columns) == 1 and _may_have_rows(whole[name], columns)]
    for name in suspects:
        way_out = f"remove it, or make it a list of objects with `{columns[0][0]}`"
        records.append(Record(line, {}, f"has {shown(name)} beside its lists of rows, which is not read; {way_out}"))
    return Table(records, unread_keys=others)


def _rows_of(whole: dict[str, Any], columns: Columns) -> tuple[KeyedRows, list[str]]:
    """Return an object's rows, and its keys that are not read. The rows are its values, its lists, its columns side by side, or itself."""
    if not columns:
        return [("", whole)], []
    if all(isinstance(row, dict) for row in whole.values()) and len(columns) < 2 and any(_is_row(row, columns) for row in whole.values()):
        return list(whole.items()), []
    needed = find_column(whole, columns[0])
    lists = {name: cells for name, cells in whole.items() if isinstance(cells, list)}
    tables = [name for name, rows in lists.items() if _has_rows(rows, columns)]
    if tables and (needed is None or (len(tables) == len(lists) and needed in tables)):
        # Prompts are grouped by their subjects, but a dataset by its splits, of which the first is for training.
        taken = dict.fromkeys(tables[:1] if len(columns) > 1 else tables)
        return [("", row) for name in taken for row in lists[name]], [name for name in whole if name not in taken]
    if needed is not None and isinstance(whole[needed], list | dict):
        alike = {name: cells for name, cells in whole.items() if type(cells) is type(whole[needed])}
        return [("", row) for row in _side_by_side(alike, needed)], [name for name in whole if name not in alike]
    if len(columns) < 2 or any(find_column(whole, names) for names in columns):
        return [("", whole)], []
    rows = {key: value if isinstance(value, dict) else {str(columns[1][0]): value} for key, value in whole.items()}
    return [(key, row if find_column(row, columns[0]) else {columns[0][0]: key, **row}) for key, row in rows.items()], []


def _is_row(value: Any, columns: Columns) -> bool:
    return isinstance(value, dict) and find_column(value, columns[0]) is not None


def _has_rows(value: Any, columns: Columns) -> bool:
    return isinstance(value, list) and any(_is_row(row, columns) for row in value)


def _may_have_rows(value: Any, columns: Columns) -> bool:
    if isinstance(value, dict):
        return _is_row(value, columns) or any(_is_row(each, columns) or _has_rows(each, columns) for each in value.values())
    return isinstance(value, list) and any(isinstance(each, str | list | dict) for each in value)


def _side_by_side(columns: dict[str, Any], needed: str) -> list[dict[str, Any]]:
    """Return the rows of columns that are all lists, or all objects as pandas writes them."""
    are_lists = isinstance(columns[needed], list)
    rows: dict[object, dict[str, Any]] = {} if are_lists else {key: {} for key in columns[needed]}
    for name, cells in columns.items():
        for key, cell in enumerate(cells) if are_lists else cells.items():
            if are_lists or key in rows:
                rows.setdefault(key, {})[name] = cell
    return list(rows.values())
