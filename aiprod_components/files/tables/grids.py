"""Read the rows of a CSV file or a spreadsheet. The header row is detected, and title rows above it are skipped.

A caller passes `columns`: the accepted names of each column that it looks for. `columns[0]` is the required column.
"""

import csv
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from aiprod_components.errors import InvalidRequestError, MissingColumnError, shown
from aiprod_components.files.tables.records import Columns, Names, Record, Table, find_column
from aiprod_components.files.text_files import same_name

Sheet = list[tuple[int, dict[int, str]]]  # non-empty rows as (row number, cells by column), counted from 1

COMMENT = re.compile(r"\s*(#+|//)(\s|$)")
# Lines that hold no data: comments, a Markdown fence or rule, and Excel's `sep=` line.
NON_DATA_LINE = re.compile(rf"""{COMMENT.pattern}|\s*(```|"?sep=."?\W*$|\|[-:| ]+$)""", re.IGNORECASE)
# The error message for a row that could be a comment or data: it begins like a comment, but has a value in the required column.
MAY_BE_COMMENT = "begins with # or //, so it may be a comment; if it is one, delete it, or else put its first cell in quotes in a CSV file"
ROW_NAME = re.compile(r'"\d+"')  # a row number such as "1", which the language R writes before each row, with no header cell
QUOTED_CELL = re.compile(r'\s*"([^"]|"")*+"\s*(,|$)')  # a line that begins with a whole cell in quotes
SEPARATORS = ",;\t|"
HEADER_SEARCH_LINES = 100  # the header is searched for in this many first lines
NUMBER = re.compile(r"-?\d+([.,]\d+)?")
FILE_ENDING = re.compile(r"\.[A-Za-z]\w{1,3}$")


def read_csv(lines: Sequence[str], path: str | Path, columns: Columns) -> Table:
    """Read CSV with any of the `SEPARATORS`. Raises InvalidRequestError if it has no header, or has data rows above the header."""
    # `names` are the cells of the header line. `titles` are the lines above it, by line number.
    header_index, separator, names = _find_csv_header(lines, path, columns)
    records = list(_csv_records(lines, header_index, separator, names, columns))
    titles = {
        number: line
        for number, line in enumerate(lines[:header_index], 1)
        if line.strip(f"{SEPARATORS} ") and not NON_DATA_LINE.match(line)
    }
    if columns:
        # Refuse the file if a line above the header may be a row of data rather than a title.
        above = {number: _split_title(line, separator, columns[0]) for number, line in titles.items()}
        _check_titles(above, header_index + 1, names, records, needed=columns[0], path=path)
    return Table(records, header_line=header_index + 1, titles=list(titles.values()))


def read_sheet(rows: Sheet, path: str | Path, columns: Columns) -> Table:
    """Read a spreadsheet's sheet by the same rules as CSV. A sheet without a header has no records.

    Raises InvalidRequestError if there are data rows above the header.
    """
    # Search for the header in the first rows. `head` has each of these rows as a list of cells.
    head = [[cells.get(column, "") for column in range(1, max(cells) + 1)] for _, cells in rows[:HEADER_SEARCH_LINES]]
    header_index = _find_header([list(filter(None, cells)) for cells in head], columns)
    if header_index is None:
        return Table([])
    line, names = rows[header_index]
    needed = find_column(names.values(), columns[0])
    records: list[Record] = []
    for number, cells in rows[header_index + 1 :]:
        fields = _name_cells((names.get(column, ""), cell) for column, cell in cells.items())
        if needed in fields and COMMENT.match(next(iter(cells.values()))):
            records.append(Record(number, {}, MAY_BE_COMMENT))
        elif fields and cells != names and not _is_non_data_row(cells.values()):  # no repeated header, and no comment
            records.append(Record(number, fields))
    titles = {number: cells for (number, _), cells in zip(rows[:header_index], head, strict=False) if not _is_non_data_row(cells)}
    _check_titles(titles, line, head[header_index], records, needed=columns[0], path=path)
    return Table(records, header_line=line, titles=[" ".join(filter(None, cells)) for cells in titles.values()])


def _is_non_data_row(cells: Iterable[str]) -> bool:
    return bool(NON_DATA_LINE.match(next(filter(None, cells))))


def _split_title(line: str, separator: str, needed: Names) -> list[str]:
    """Return the cells of a line above the header.

    All separators are tried, because the line may be the header of another file that was concatenated with this one.
    """
    splits = [split_line(line, each) for each in (separator, *SEPARATORS)]
    return next((cells for cells in splits if find_column(cells, needed)), splits[0])


def _check_titles(
    titles: Mapping[int, Sequence[str]], line: int, names: Sequence[str], records: Sequence[Record], *, needed: Names, path: str | Path
) -> None:
    """Raise InvalidRequestError if the `titles` above the header may be data rows, as in concatenated or sorted files.

    `line` is the header's line number and `names` its cells. `needed` holds the names of the required column.
    """
    rivals = needed[:1] if find_column(names, needed[:1]) else needed
    for number in list(titles)[:-1]:
        if find_column(titles[number], rivals):
            message = f"{path}: lines {number} and {line} both name columns, so the rows between them would be lost; keep one such line"
            raise InvalidRequestError(message, field=str(path))
    for number, cells in titles.items():
        if records and _resembles(_name_cells(zip(names, cells, strict=False)), records[0].fields):
            way_out = "move the header above it, or if it is a title, remove it"
            raise InvalidRequestError(f"{path}: line {number} looks like a row, but the header is line {line}; {way_out}", field=str(path))


def _resembles(title: Mapping[str, Any], row: Mapping[str, Any]) -> bool:
    """Return whether a title line looks like the data `row`.

    It does if both have a file name with the same suffix in one column, or if both fill the same columns and have a
    number in one of them.
    """
    pairs = [(str(title[name]), str(row[name])) for name in title.keys() & row.keys()]
    endings = ((own, FILE_ENDING.search(theirs)) for own, theirs in pairs)
    has_file = any(ending and own.endswith(ending[0]) for own, ending in endings)
    has_number = any(NUMBER.fullmatch(own) and NUMBER.fullmatch(theirs) for own, theirs in pairs)
    return has_file or (has_number and title.keys() == row.keys())


def _find_header(rows: Sequence[Sequence[str]], columns: Columns) -> int | None:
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
            best = at
            best_rank = (known, filled)
            best_is_usual = is_usual
    return best


def _is_title(cells: Sequence[str], known: Names) -> bool:
    """Return whether a row begins with the plural of a column's usual name, as "Prompts, May" does."""
    return same_name(cells[0], f"{known[0]}s")


def _name_cells(pairs: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Return a row's filled cells by the names of their columns. Columns with one name give a list."""
    named: dict[str, list[str]] = {}
    for name, cell in pairs:
        if name and cell:
            named.setdefault(name, []).append(cell)
    return {name: cells if len(cells) > 1 else cells[0] for name, cells in named.items()}


def _csv_records(lines: Sequence[str], at: int, separator: str, names: Sequence[str], columns: Columns) -> Iterator[Record]:
    """Yield the records below the header, whose index is `at`."""
    named = len(names) - next(number for number, name in enumerate(reversed(names)) if name)
    needed = find_column(names, columns[0]) if columns else None
    swallowed = 0  # an open quote has reached this line, as would any other that is open above it
    while (at := at + 1) < len(lines):
        if NON_DATA_LINE.match(lines[at]):
            parts = split_line(lines[at], separator) or lines[at].split(separator)
            if COMMENT.match(lines[at]) and needed in _name_cells(zip(names, parts, strict=False)):
                yield Record(at + 1, {}, MAY_BE_COMMENT)
            continue
        line = at + 1
        cells, taken = _cells(lines, range(at, line if line < swallowed else len(lines)), separator)
        if cells is None:
            swallowed = max(swallowed, at + taken)
            cells = _loose_cells(lines[at], separator)
            taken = 1
        if cells and cells[-1] and len(cells) == len(names) + 1 and ROW_NAME.match(lines[at]):
            del cells[0]
        elif cells and len(names) == taken == 1 and not QUOTED_CELL.match(lines[at]):
            cells = [lines[at].strip()] if any(cells) else []  # with one column, commas are text
        at += taken - 1
        if cells is None:
            yield Record(line, {}, "has a quotation mark that is not closed; close it, and write one inside of a text twice")
        elif any(cells) and cells != names:  # files that were joined repeat their names
            error = f"has {len(cells)} fields, and {named} are named; put texts in quotes" if any(cells[named:]) else ""
            yield Record(line, _name_cells(zip(names, cells, strict=False)), error)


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


def _find_csv_header(lines: Sequence[str], path: str | Path, columns: Columns) -> tuple[int, str, list[str]]:
    """Return the index, the separator and the cells of the line that names the most known columns; without `columns`, of the first."""
    head = [(at, line) for at, line in enumerate(islice(lines, HEADER_SEARCH_LINES)) if not NON_DATA_LINE.match(line)]
    splits = [(at, separator, split_line(line, separator)) for at, line in head for separator in SEPARATORS]
    if not columns and (filled := [split for split in splits if any(split[2])]):
        return max(filled, key=lambda split: (-split[0], sum(map(bool, split[2]))))
    if columns and (best := _find_header([cells for _, _, cells in splits], columns)) is not None:
        return splits[best]
    first = next((line for line in lines if line.strip() and not NON_DATA_LINE.match(line)), "")
    names = ",".join(str(each[0]) for each in columns[:2]) or "their names"
    wanted = f"a column `{columns[0][0]}`" if columns else "its columns"
    has_header = any(find_column(split_line(first, separator), known) for separator in SEPARATORS for known in columns[1:])
    way_out = "rename the column that is meant" if has_header else f"put {names} above its rows"
    message = f"{path} has no line that names {wanted}, and begins with {shown(first)}; {way_out}"
    raise MissingColumnError(message, field=str(path))
