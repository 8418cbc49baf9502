"""Read the text files that people write: configs, traffic, recipes, lexicons, tables.

    bytes in UTF-8 or UTF-16 (tables also in old code pages) -> text whose lines end with \\n -> YAML, JSON, or the records of a table

Errors are one line: the file, the line, what is wrong, the way out. They are of the type that the caller names as `refuse`.
"""

import codecs
import csv
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any

import yaml

from aiprod_components.code_pages import NOT_UTF8, UNDECODED, from_code_page, guess_code_page, was_read_as
from aiprod_components.errors import AiprodError, InvalidRequestError, MissingColumnError, shown

Refusal = type[AiprodError]
Names = Sequence[str | re.Pattern[str]]  # that a column may have; the first is the usual one
Columns = Sequence[Names]
MARKS = {codecs.BOM_UTF8: "utf-8-sig", codecs.BOM_UTF16_LE: "utf-16", codecs.BOM_UTF16_BE: "utf-16"}
# Word processors and web pages have these where a YAML file needs plain spaces: in front of a key, and after its colon.
WIDE_SPACES = re.compile(r"(?m)^[ -]*[\u00a0\u202f][\u00a0\u202f -]*|(?<=:)[\u00a0\u202f]+")
# Ten times as fast as yaml.SafeLoader; a PyYAML that was built without libyaml lacks it.
FAST_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
MERGE = "tag:yaml.org,2002:merge"  # of the key <<, each of which adds to a mapping
NO_TABLES = {b"PK\3\4": "a spreadsheet or an archive", b"\xd0\xcf\x11\xe0": "a spreadsheet", b"PAR1": "a Parquet file"}
# Lines of a table that have no record: comments, a Markdown fence or rule, and Excel's note of the separator.
REMARK = re.compile(r"""\s*((#+|//)(\s|$)|```|"?sep=."?\W*$|\|[-:| ]+$)""", re.IGNORECASE)
BETWEEN_VALUES = re.compile(r"([\s,]+|(#|//|```).*)*+")
NEXT_OBJECT = re.compile(r"\n[ \t]*(?={)")
JSON_PART = 1024  # characters of a value that are parsed at first
JSON_TOKEN = 16  # at least as long as any word or escape of JSON
JSON_START = re.compile(r"""{|\[\s*([][{"\d]|//|#)""")
ROW_NAME = re.compile(r'"\d+"')  # R numbers its rows, and has no cell for that among the names
QUOTED_CELL = re.compile(r'\s*"([^"]|"")*+"\s*(,|$)')
SEPARATORS = ",;\t|"
HEAD = 100  # lines among which the names of the columns are looked for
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
    return _decode(_read_bytes(path, refuse), path, refuse)


def read_old_text(path: str | Path) -> str:
    """Do what `read_text` does, but keep the bytes that are not UTF-8, for `from_code_page`."""
    return _decode(_read_bytes(path, InvalidRequestError), path, InvalidRequestError, errors="surrogateescape")


def _read_bytes(path: str | Path, refuse: Refusal) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise refuse(f"{path} cannot be read: {error.strerror}; name a text file", field=str(path)) from error


def _decode(data: bytes, path: str | Path, refuse: Refusal, *, errors: str = "strict") -> str:
    encoding = next((encoding for mark, encoding in MARKS.items() if data.startswith(mark)), None) or _without_mark(data)
    try:
        text = data.decode(encoding, errors)
    except UnicodeDecodeError as error:
        line = data[: error.start].count(b"\n") + 1
        raise refuse(f"{path}: line {line} {NOT_UTF8}", field=str(path)) from error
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


@dataclass(frozen=True)
class Record:
    """A row of a table, and the line where it begins.

    `fault` says why it cannot be read, and `note` what was assumed of the table. `key` is the row's name in a JSON object of rows.
    """

    line: int
    fields: dict[str, Any]
    fault: str = ""
    note: str = ""
    key: str = ""


def read_table(path: str | Path, *, columns: Columns = ()) -> list[Record]:
    """Return the records of a table in JSON, JSON lines or CSV, also the faulty ones. Raises InvalidRequestError when it is no table.

    The content tells the format, not the file's name. `columns` has the names that each known column may have; a table needs the first.
    They tell the line of names from titles above it, and are the keys and values of a JSON object such as {"a.mp4": "a caption"}.
    Columns without a name are left out, as are empty cells, and columns with one name give a list.
    """
    lines, note = read_lines(path)
    text = "\n".join(lines)
    if (begin := _next_value(text, 0)) == len(text):
        raise InvalidRequestError(f"{path} is empty; write a line with the names of its columns, and one for each row", field=str(path))
    records = _json_records(text, begin, columns) if JSON_START.match(text, begin) else _csv_records(lines, path, columns)
    try:
        return [_judged(record, note=note) for record in records]
    except _RepeatedNameError as error:
        raise InvalidRequestError(f"{path} {error}", field=str(path)) from error


def read_lines(path: str | Path) -> tuple[list[str], str]:
    """Return the lines of a table or a list, and a note if its code page was guessed."""
    data = _read_bytes(path, InvalidRequestError)
    if kind := next((kind for begin, kind in NO_TABLES.items() if data.startswith(begin)), None):
        raise InvalidRequestError(f"{path} is {kind}; save the table as CSV", field=str(path))
    written = _decode(data, path, InvalidRequestError, errors="surrogateescape").split("\n")
    # Before parsing: in GBK and Shift-JIS the second byte of a character may be a backslash, a bar or a bracket.
    code_page = guess_code_page(written)
    lines = [from_code_page(line, code_page) or line for line in written]
    return lines, "" if lines == written else was_read_as(code_page)


def read_records(path: str | Path, *, columns: Columns = ()) -> list[tuple[int, dict[str, Any]]]:
    """Return the lines and fields of what `read_table` finds. Raises InvalidRequestError at the first faulty record."""
    records = read_table(path, columns=columns)
    if faulty := next((record for record in records if record.fault), None):
        raise InvalidRequestError(f"{path}: line {faulty.line} {faulty.fault}", field=str(path))
    return [(record.line, record.fields) for record in records]


def _judged(record: Record, *, note: str) -> Record:
    """Return a record with a fault where it could not be decoded, and else with the note, unless it is all ASCII."""
    written = {name: json.dumps([name, value], ensure_ascii=False) for name, value in record.fields.items()}
    if len(whole := {name: record.fields[name] for name, text in written.items() if not UNDECODED.search(text)}) < len(written):
        return Record(record.line, whole, NOT_UTF8)
    return record if all(map(str.isascii, written.values())) else replace(record, note=note)


def _json_records(text: str, begin: int, columns: Columns) -> Iterator[Record]:
    """Read one value after the other, so that a list, JSON lines and a comma too many are all the same, and a fault costs one record."""
    is_list = text[begin] == "["
    at, line, counted = begin + is_list, 1, 0
    swallowed = 0  # a faulty value has reached this far
    while (at := _next_value(text, at)) < len(text):
        if is_list and text[at] == "]":
            at += 1
            continue
        line, counted = line + text.count("\n", counted, at), at
        # Otherwise each of many lines that are cut off would swallow all those below it.
        parsed = _parse_json(text, at, _next_object(text, at) if at < swallowed else len(text))
        if parsed.fault:
            swallowed = max(swallowed, parsed.end)
            at = _next_object(text, at)
            yield Record(line + (text.count("\n", counted, parsed.end) if parsed.end < at else 0), {}, parsed.fault)
            continue
        at = parsed.end
        is_all = counted == begin and _next_value(text, at) == len(text)
        for key, fields in _rows_of(parsed.value, columns) if is_all else [("", parsed.value)]:
            if isinstance(fields, _Unread):
                way_out = f"remove it, or make it a list of objects with `{columns[0][0]}`"
                yield Record(line, {}, f"has {shown(key)} beside its lists of rows, which is not read; {way_out}")
                continue
            named = {str(columns[0][0]): fields} if columns and isinstance(fields, str) else fields
            yield (
                Record(line, named, key=key)
                if isinstance(named, dict)
                else Record(line, {}, f"must have a JSON object, got {shown(named)}")
            )


@dataclass(frozen=True)
class _Parsed:
    """A JSON value and where it ends, or a fault and how far the parser has come."""

    value: Any
    end: int
    fault: str = ""


class _Unread:
    """A value of a JSON object that is no list of rows, and may have been meant as one."""


class _RepeatedNameError(ValueError):
    """A JSON object has two values for one name. Python would drop the first, which may be a whole row."""


def _as_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in pairs:
        if found.setdefault(name, value) is not value and found[name] != value:
            raise _RepeatedNameError(f"has the key {shown(name)} twice; give each value its own")
    return found


JSON_DECODER = json.JSONDecoder(strict=False, object_pairs_hook=_as_object)


def _parse_json(text: str, begin: int, limit: int) -> _Parsed:
    """Parse a value from ever longer parts of the text, since an error of `json` counts all the lines above it."""
    size = JSON_PART
    while True:
        part = text[begin : min(begin + size, limit)]
        try:
            value, length = JSON_DECODER.raw_decode(part)
            parsed = _Parsed(value, begin + length)
        except json.JSONDecodeError as error:
            length = len(part) if error.msg.startswith("Unterminated") else error.pos
            parsed = _Parsed(None, begin + error.pos, f"is not JSON: {error.msg}; correct it there")
        except _RepeatedNameError:
            raise
        except (ValueError, RecursionError):
            return _Parsed(None, begin + len(part), "has a value that is too long or too deep; remove it")
        if begin + size >= limit or length < size - JSON_TOKEN:
            return parsed
        size *= 8


def _next_object(text: str, at: int) -> int:
    following = NEXT_OBJECT.search(text, at)
    return len(text) if following is None else following.end()


def _next_value(text: str, at: int) -> int:
    between = BETWEEN_VALUES.match(text, at)
    return at if between is None else between.end()


def _rows_of(whole: dict[str, Any], columns: Columns) -> list[tuple[str, Any]]:
    """Return the keys and rows of a file that is one object: its values, its lists, its columns side by side, or itself."""
    if not columns:
        return [("", whole)]
    if all(isinstance(row, dict) for row in whole.values()) and len(columns) < 2 and any(_is_row(row, columns) for row in whole.values()):
        return list(whole.items())
    needed = find_column(whole, columns[0])
    lists = {name: cells for name, cells in whole.items() if isinstance(cells, list)}
    tables = {name: rows for name, rows in lists.items() if _has_rows(rows, columns)}
    if tables and (needed is None or (len(tables) == len(lists) and needed in tables)):
        # Prompts are grouped by their subjects, but a dataset by its splits, of which the first is for training.
        if len(columns) > 1:
            return [("", row) for row in next(iter(tables.values()))]
        unread = [(name, _Unread()) for name, value in whole.items() if name not in tables and _may_have_rows(value, columns)]
        return [*(("", row) for rows in tables.values() for row in rows), *unread]
    if needed is not None:
        return [("", row) for row in _side_by_side(whole, needed)]
    if len(columns) < 2 or any(find_column(whole, names) for names in columns):
        return [("", whole)]
    rows = {key: value if isinstance(value, dict) else {str(columns[1][0]): value} for key, value in whole.items()}
    return [(key, row if find_column(row, columns[0]) else {columns[0][0]: key, **row}) for key, row in rows.items()]


def _is_row(value: Any, columns: Columns) -> bool:
    return isinstance(value, dict) and find_column(value, columns[0]) is not None


def _has_rows(value: Any, columns: Columns) -> bool:
    return isinstance(value, list) and any(_is_row(row, columns) for row in value)


def _may_have_rows(value: Any, columns: Columns) -> bool:
    if isinstance(value, dict):
        return _is_row(value, columns) or any(_is_row(each, columns) or _has_rows(each, columns) for each in value.values())
    return isinstance(value, list) and any(isinstance(each, str | list | dict) for each in value)


def _side_by_side(whole: dict[str, Any], needed: str) -> list[dict[str, Any]]:
    """Return the rows of columns that are lists, or objects as pandas writes them. Other values are one row."""
    kind = type(whole[needed])
    if kind not in (list, dict):
        return [whole]
    rows: dict[object, dict[str, Any]] = {key: {} for key in whole[needed]} if kind is dict else {}
    for name, cells in whole.items():
        if isinstance(cells, list | dict) and type(cells) is kind:
            for key, cell in cells.items() if isinstance(cells, dict) else enumerate(cells):
                if kind is list or key in rows:
                    rows.setdefault(key, {})[name] = cell
    return list(rows.values())


def find_column(names: Iterable[str], known: Names) -> str | None:
    """Return the first of the known names of a column that is among these, as it is spelled there."""
    names = list(names)
    spelled = {_bare(name): name for name in names}
    for each in known:
        found = spelled.get(_bare(each)) if isinstance(each, str) else next(filter(each.fullmatch, names), None)
        if found is not None:
            return found
    return None


def find_header(rows: Sequence[Sequence[str]], columns: Columns) -> int | None:
    """Return the index of the row that names the most known columns, and else the most columns. None: no row names the needed one."""
    best: int | None = None
    best_rank = (0, 0)
    best_is_usual = False
    for at, cells in enumerate(rows):
        if find_column(cells, columns[0]) is None:
            continue
        known = sum(find_column(cells, names) is not None for names in columns)
        is_usual = find_column(cells, columns[0][:1]) is not None
        # Below `prompt`, the row "a sign, text, neon" is no better for being longer.
        filled = 0 if best_is_usual and not is_usual else sum(bool(cell) and not cell.isdecimal() for cell in cells)
        is_below_title = is_usual and best is not None and _is_title(rows[best], columns[0])
        if (known, filled) > best_rank or ((known, filled) == best_rank and is_below_title):
            best, best_rank, best_is_usual = at, (known, filled), is_usual
    return best


def _is_title(cells: Sequence[str], known: Names) -> bool:
    """Return whether a row begins with the plural of a column's usual name, as "Prompts, May" does."""
    return same_name(cells[0], f"{known[0]}s")


def name_cells(pairs: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Return a row's filled cells by the names of their columns. Columns with one name give a list."""
    named: dict[str, list[str]] = {}
    for name, cell in pairs:
        if name and cell:
            named.setdefault(name, []).append(cell)
    return {name: cells if len(cells) > 1 else cells[0] for name, cells in named.items()}


def _csv_records(lines: Sequence[str], path: str | Path, columns: Columns) -> Iterator[Record]:
    at, separator, names = _find_names(lines, path, columns)
    if columns and (first := _earlier_header(lines[:at], columns[0])) is not None:
        message = f"{path}: lines {first + 1} and {at + 1} both name columns, so the rows between them would be lost; keep one such line"
        raise InvalidRequestError(message, field=str(path))
    named = len(names) - next(number for number, name in enumerate(reversed(names)) if name)
    swallowed = 0  # an open quote has reached this line, as would any other that is open above it
    while (at := at + 1) < len(lines):
        if REMARK.match(lines[at]):
            continue
        line = at + 1
        cells, taken = _cells(lines, range(at, line if line < swallowed else len(lines)), separator)
        if cells is None:
            swallowed = max(swallowed, at + taken)
            cells, taken = _loose_cells(lines[at], separator), 1
        if cells and cells[-1] and len(cells) == len(names) + 1 and ROW_NAME.match(lines[at]):
            del cells[0]
        elif cells and len(names) == taken == 1 and not QUOTED_CELL.match(lines[at]):
            cells = [lines[at].strip()] if any(cells) else []  # with one column, commas are text
        at += taken - 1
        if cells is None:
            yield Record(line, {}, "has a quotation mark that is not closed; close it, and write one inside of a text twice")
        elif any(cells) and cells != names:  # files that were joined repeat their names
            fault = f"has {len(cells)} fields, and {named} are named; put texts in quotes" if any(cells[named:]) else ""
            yield Record(line, name_cells(zip(names, cells, strict=False)), fault)


def _earlier_header(above: Sequence[str], needed: Names) -> int | None:
    """Return the index of a line above a table's names that has the needed column too, and rows below it, as in joined files."""
    filled = [(at, line) for at, line in enumerate(above) if line.strip(f"{SEPARATORS} ") and not REMARK.match(line)]
    for at, line in filled[:-1]:
        if any(find_column(split_line(line, separator), needed[:1]) for separator in SEPARATORS):
            return at
    return None


def _cells(lines: Sequence[str], numbers: range, separator: str) -> tuple[list[str] | None, int]:
    """Return the cells of the row that begins at the first of these lines, and how many lines were read. None: its quotes are wrong."""
    strict = csv.reader((f"{lines[number]}\n" for number in numbers), delimiter=separator, skipinitialspace=True, strict=True)
    try:
        return [cell.strip() for cell in next(strict)], strict.line_num
    except csv.Error:
        return None, strict.line_num


def _loose_cells(line: str, separator: str) -> list[str] | None:
    """Return the cells of a line with quotes in odd places. None: a quote would swallow the rows below."""
    if line.count('"') % 2 or len(line) > csv.field_size_limit():
        return None
    return [cell.strip() for cell in next(csv.reader([line], delimiter=separator, skipinitialspace=True))]


def split_line(line: str, separator: str) -> list[str]:
    """Return the cells of one line of CSV, or none where it cannot be read."""
    return _cells([line], range(1), separator)[0] or _loose_cells(line, separator) or []


def _find_names(lines: Sequence[str], path: str | Path, columns: Columns) -> tuple[int, str, list[str]]:
    """Return the index, the separator and the cells of the line that names the most known columns; without `columns`, of the first."""
    for as_remark in (False, True) if columns else (False,):  # NumPy writes the names as a comment
        head = [(at, line) for at, line in enumerate(islice(lines, HEAD)) if bool(REMARK.match(line)) == as_remark]
        splits = [(at, separator, split_line(line, separator)) for at, line in head for separator in SEPARATORS]
        if not columns and (filled := [split for split in splits if any(split[2])]):
            return max(filled, key=lambda split: (-split[0], sum(map(bool, split[2]))))
        if columns and (best := find_header([cells for _, _, cells in splits], columns)) is not None:
            return splits[best]
    first = next((line for line in lines if line.strip() and not REMARK.match(line)), "")
    names = ",".join(str(each[0]) for each in columns[:2]) or "their names"
    wanted = f"a column `{columns[0][0]}`" if columns else "its columns"
    has_header = any(find_column(split_line(first, separator), known) for separator in SEPARATORS for known in columns[1:])
    way_out = "rename the column that is meant" if has_header else f"put {names} above its rows"
    message = f"{path} has no line that names {wanted}, and begins with {shown(first)}; {way_out}"
    raise MissingColumnError(message, field=str(path))


class RepeatedKeyError(yaml.YAMLError):
    """A mapping has a key twice. PyYAML would drop the first value."""


class YamlLoader(FAST_LOADER):
    """The loader of every YAML file that people write. It refuses a repeated key."""

    def construct_document(self, node: yaml.Node) -> Any:
        _check_keys(node, seen=set())  # before merges are resolved, whose keys may be overridden
        return super().construct_document(node)


def _check_keys(node: yaml.Node, *, seen: set[yaml.Node]) -> None:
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
            content, node = _parse(text, YamlLoader)
        except RepeatedKeyError as error:
            raise refuse(f"{path}: {error}", field=str(path)) from error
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
