"""Read the rows of a batch from a workbook, a table, JSON or a list of prompts.

A "list" is a text file with one prompt on each line. The patterns below tell a list from a table, whatever the file's name.
"""

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path

from aiprod.cli.videos.batch_columns import COLUMN_FIELDS, PROMPT_COLUMNS, PROMPT_LIKE_COLUMN, field_of
from aiprod.cli.videos.workbooks import WORKBOOK_SUFFIXES, read_workbook
from aiprod_components.errors import InvalidRequestError, MissingColumnError, shown
from aiprod_components.files.tables import read_table
from aiprod_components.files.tables.grids import HEADER_SEARCH_LINES, NON_DATA_LINE, SEPARATORS, Sheet, read_sheet, split_line
from aiprod_components.files.tables.records import Names, Record, Table
from aiprod_components.files.text_files import check_text_size, read_user_text

Say = Callable[[str], object]  # prints a note for the user

# The accepted names of the prompt column. The last entry is a regular expression that matches similar names.
ANY_PROMPT_COLUMN = (*PROMPT_COLUMNS, PROMPT_LIKE_COLUMN)
# Two hints for error messages.
PROMPT_COLUMN_HINT = "name the column of the prompts with --prompt-column NAME"
PROMPT_LIST_HINT = "if each line is a prompt, write `prompt` on a line above them"
TABLE_SUFFIXES = (".csv", ".tsv", ".json", ".jsonl", ".ndjson")  # the extensions of files that are never read as a list
JSON_START = re.compile(r'\s*[\[{][\s{]*"')  # the start of a JSON array or object
JSON_PROMPT = re.compile(r'(^|[{,])\s*"(\w*prompts?|caption)"\s*:', re.IGNORECASE)  # a line of JSON with a prompt
ALIGNMENT = re.compile(r" {3,}")  # spaces that separate aligned columns
COLUMN_NAME = re.compile(r"(\S{1,40}( \S{1,40}){0,3})?")  # a cell that may name a column: up to 4 words of up to 40 characters
HEADER_WORDS = {"custom_id", "seed", "index", "idx"}  # these words are unlikely in a prompt, so they mark a line as a table's header
# A table may have title lines above its header. A line with more than TITLE_LINES lines above it counts as a header only
# if it also matches MENTIONS_PROMPT. Otherwise a prompt such as "hand,seed,soil" would be taken for a header.
TITLE_LINES = 5
MENTIONS_PROMPT = re.compile(r"prompt|caption", re.IGNORECASE)
# Document formats that are refused, because each of their lines would be taken for a prompt.
DOCUMENT_SUFFIXES = (".rtf", ".yaml", ".yml", ".toml", ".xml", ".html", ".htm", ".pdf")
# Recognizes those formats by the start of their content.
DOCUMENT_START = re.compile(r"(?i)\s*({\\rtf|%PDF|<\?xml|<!doctype|<html|---\n|\w+:\n\s*- |- prompt:)")
COMMENT = re.compile(r"\s*#(?!\d)")  # a comment line; but "#1 fan" is a prompt


def read_prompt_file(
    path: Path,
    say: Say,
    *,
    column: str | None = None,
    encoding: str | None = None,
    ignored: Collection[str] = (),
    plugin_fields: Collection[str] = (),
) -> list[Record]:
    """Read a file in the format that its extension or its first lines indicate.

    `column` is the name of the prompt column, if the user gave one. `ignored` has the names given with --ignore-column.
    `plugin_fields` has the request fields that plugins add. Raises InvalidRequestError.
    """
    check_text_size(path, field="file")
    ending = path.suffix.lower()
    may_be_list = ending not in (*WORKBOOK_SUFFIXES, *TABLE_SUFFIXES) and not column
    if may_be_list and (records := _read_list(path, say, encoding)) is not None:
        return records
    table = _read_sheets(path, say, column) if ending in WORKBOOK_SUFFIXES else _read_table(path, column, encoding)
    _check_unread_keys(table, path, ignored, plugin_fields)
    # The note says what the reader has skipped. Lines that were skipped as titles may in fact be prompts.
    if table.note:
        hint = f"; {PROMPT_LIST_HINT}" if may_be_list and table.titles else ""
        say(f"{path} {table.note}{hint}")
    # A file with a single line of OpenAI's batch format, {"body": {...}}, looks like a JSON object whose values are rows.
    # So the reader took "body" for the key of a row. Put that row's fields back under "body".
    return [replace(record, fields={"body": record.fields}, key="") if record.key == "body" else record for record in table.records]


def _check_unread_keys(table: Table, path: Path, ignored: Collection[str], plugin_fields: Collection[str]) -> None:
    """Raise InvalidRequestError if a JSON file has a request field outside its rows, since no video would get that setting."""
    left_out = {name.casefold() for name in ignored}
    for key in table.unread_keys:
        field = field_of(key, plugin_fields)
        if (field in COLUMN_FIELDS or field in plugin_fields) and field != "custom_id" and key.casefold() not in left_out:
            way_out = f"move it into each row or into an option, or leave it out with --ignore-column {shown(key)}"
            raise InvalidRequestError(f"{path} has the setting {shown(key)} beside its rows, where it is not read; {way_out}", field="file")


def _read_table(path: Path, column: str | None, encoding: str | None) -> Table:
    try:
        table = read_table(path, columns=[(column,) if column else ANY_PROMPT_COLUMN], encoding=encoding)
    except MissingColumnError as error:
        for_lists = "" if column or path.suffix.lower() in TABLE_SUFFIXES else f"; {PROMPT_LIST_HINT}"
        raise InvalidRequestError(f"{error.message}, or {PROMPT_COLUMN_HINT}{for_lists}", field=error.field) from error
    records = table.records
    if records and (names := _names_below_title(records[0])):
        message = f"{path}: line {records[0].line} seems to name columns, {shown(names)}; {PROMPT_COLUMN_HINT}; {PROMPT_LIST_HINT}"
        raise InvalidRequestError(message, field="file")
    return table


def _names_below_title(first: Record) -> str | None:
    """Return a table's first row if it names columns. Then a title such as "Prompts" has passed for the name of the only one."""
    if len(first.fields) != 1:
        return None
    ((title, cell),) = first.fields.items()
    return cell if title.lower() != "prompt" and isinstance(cell, str) and _names_columns(cell) else None


def _read_list(path: Path, say: Say, encoding: str | None) -> list[Record] | None:
    """Read a prompt from each line. Return None for a file that begins like a table."""
    way_out = "save it as plain text with a prompt on each line, as CSV or as JSON lines"
    no_list = f"{path} is no list or table of prompts; {way_out}"
    if path.suffix.lower() in DOCUMENT_SUFFIXES:
        raise InvalidRequestError(no_list, field="file")
    lines = read_user_text(path, encoding=encoding).split("\n")
    filled = {number: line for number, line in enumerate(lines, 1) if line.strip()}
    content = {number: line for number, line in filled.items() if not _is_comment(line)}
    first_lines = list(islice(content.values(), HEADER_SEARCH_LINES))
    head = "".join(f"{line}\n" for line in first_lines)
    if DOCUMENT_START.match(head) or "\0" in head:
        raise InvalidRequestError(no_list, field="file")
    if JSON_START.match(head) or any(map(_has_prompt_column, first_lines[:1])) or _is_table(first_lines, path):
        return None
    if comments := filled.keys() - content.keys():
        say(f"comments skipped: {len(comments)}, the first on line {min(comments)}")
    return [Record(number, {"prompt": line.strip()}) for number, line in content.items()]


def _is_table(lines: Sequence[str], path: Path) -> bool:
    """Return whether a text's first lines are a table, also below a title. Raises InvalidRequestError for JSON below one."""
    for above, line in enumerate(lines):
        if JSON_PROMPT.search(line):
            way_out = f"remove the lines that are not JSON; {PROMPT_LIST_HINT}"
            raise InvalidRequestError(f"{path} has JSON below {shown(lines[0])}; {way_out}", field="file")
        may_be_header = above <= TITLE_LINES or MENTIONS_PROMPT.search(line)
        if (may_be_header and _names_columns(line)) or line.strip().lower() == "prompt":
            return True
    return len(lines) > 1 and all("\t" in line.strip() for line in lines[1:])


def _has_prompt_column(line: str) -> bool:
    cells = (cell for separator in SEPARATORS for cell in split_line(line, separator))
    return any(cell.lower() in ("prompt", "prompts") for cell in cells)


def _names_columns(line: str) -> bool:
    """Tell the names of several columns from a prompt with commas, such as "a sign, text, photo"."""
    for separator in SEPARATORS:
        cells = split_line(ALIGNMENT.sub("\t", line) if separator == "\t" else line, separator)
        if len(cells) < 2 or not all(map(COLUMN_NAME.fullmatch, cells)):
            continue
        names = {field_of(cell) for cell in cells if cell}
        known = {
            name
            for name in names
            if name in COLUMN_FIELDS or name in HEADER_WORDS or name in PROMPT_COLUMNS or PROMPT_LIKE_COLUMN.fullmatch(name)
        }
        has_prompts = any(word in ("prompt", "prompts") for name in names for word in name.split("_"))
        if separator in ",;" and f"{separator} " in line:  # as in a sentence
            has_several = len(known) > 1 and (has_prompts or "custom_id" in known)
            is_header = has_several or cells[0] == "prompt" or "Prompt" in cells
        else:
            is_header = has_prompts or not known.isdisjoint(HEADER_WORDS) or 2 * len(known) > len(names)
        if is_header:
            return True
    return False


def _is_comment(line: str) -> bool:
    return bool(COMMENT.match(line) or NON_DATA_LINE.match(line))


def _read_sheets(path: Path, say: Say, column: str | None) -> Table:
    """Read the visible sheet that has prompts. One with a usual name for their column goes first."""
    sheets = read_workbook(path, say)
    usual, known = ((column,), (column,)) if column else (PROMPT_COLUMNS, ANY_PROMPT_COLUMN)
    for names in (usual, known):
        filled = [name for name, rows in sheets.items() if _read_sheet(rows, path, name, names).records]
        if filled[1:]:
            problem = f"{path} has prompts in the sheets {', '.join(map(shown, filled))}, and a batch is one sheet"
            raise InvalidRequestError(f"{problem}; join them, or hide all but one", field="file")
        if filled:
            return _read_sheet(sheets[filled[0]], path, filled[0], known)
    way_out = f"write that above the prompts, or {PROMPT_COLUMN_HINT}"
    raise InvalidRequestError(f"{path} has no sheet with rows in a column `{usual[0]}`; {way_out}", field="file")


def _read_sheet(rows: Sheet, path: Path, name: str, known: Names) -> Table:
    """Read a sheet. It has no records where a title such as "Prompts" would pass for the name of its only column."""
    table = read_sheet(rows, f"{path}, sheet {shown(name)}", [known])
    below = [list(cells.values()) for number, cells in rows if number > table.header_line]
    has_one_column = any(number == table.header_line and len(cells) == 1 for number, cells in rows)
    if has_one_column and below and len(below[0]) > 1 and _names_columns("\t".join(below[0]).replace("\n", " ")):
        return Table([])
    return table
