"""a workbook, a table, JSON or a list of prompts -> a record for each row"""

import re
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from python_calamine import CalamineError, CalamineWorkbook, SheetVisibleEnum

from aiprod_components.code_pages import NOT_UTF8, UNDECODED
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.text_files import HEAD, REMARK, Record, find_column, read_lines, read_table

Say = Callable[[str], object]

# Of these columns, the first that a file has holds the prompts.
PROMPT_COLUMNS = ("prompt", "prompts", "positive_prompt", "prompt_en", "caption", "text")
WORKBOOKS = (".xlsx", ".xlsm", ".xlsb", ".xls", ".ods")
TABLES = (".csv", ".tsv", ".json", ".jsonl", ".ndjson")
TABLE_BEGINS = re.compile(r'(?i)\s*([\[{][\s{]*"|(.*[,;\t|])?[ "]*prompts?[ "]*[,;\t|\n])')
# Each line of these would pass for a prompt.
DOCUMENTS = (".rtf", ".yaml", ".yml", ".toml", ".xml", ".html", ".htm", ".pdf")
DOCUMENT_BEGINS = re.compile(r"(?i)\s*({\\rtf|%PDF|<\?xml|<!doctype|<html|---\n|\w+:\n\s*- |- prompt:)")
COMMENT = re.compile(r"\s*#(?!\d)")  # "#1 fan" is a prompt


def read_prompt_file(path: Path, say: Say) -> list[Record]:
    """Read a file by its name, or by how it begins. Raises InvalidRequestError."""
    ending = path.suffix.lower()
    if ending in WORKBOOKS:
        return _read_workbook(path, say)
    records = None if ending in TABLES else _read_list(path, say)
    if records is None:
        records = read_table(path, columns=[PROMPT_COLUMNS])
    if note := next((record.note for record in records if record.note), None):
        say(f"{path} {note}")
    return records


def _read_list(path: Path, say: Say) -> list[Record] | None:
    """Read a prompt from each line. Return None for a file that begins like a table."""
    lines, note = read_lines(path)
    filled = {number: line for number, line in enumerate(lines, 1) if line.strip()}
    kept = {number: line for number, line in filled.items() if not _is_comment(line)}
    head = "".join(f"{line}\n" for line in islice(kept.values(), HEAD))
    if path.suffix.lower() in DOCUMENTS or DOCUMENT_BEGINS.match(head) or "\0" in head:
        way_out = "save it as plain text with a prompt on each line, as CSV or as JSON lines"
        raise InvalidRequestError(f"{path} is no list or table of prompts; {way_out}", field="file")
    if TABLE_BEGINS.match(head):
        return None
    if comments := filled.keys() - kept.keys():
        say(f"comments skipped: {len(comments)}, the first on line {min(comments)}")
    return [_listed_record(number, line, note=note) for number, line in kept.items()]


def _is_comment(line: str) -> bool:
    return bool(COMMENT.match(line) or REMARK.match(line))


def _listed_record(number: int, line: str, *, note: str) -> Record:
    if UNDECODED.search(line):
        return Record(number, {}, fault=NOT_UTF8)
    return Record(number, {"prompt": line.strip()}, note=note)


def _read_workbook(path: Path, say: Say) -> list[Record]:
    """Read the first visible sheet that has prompts."""
    try:
        with CalamineWorkbook.from_path(path) as book:
            visible = [each.name for each in book.sheets_metadata if each.visible == SheetVisibleEnum.Visible]
            sheets = {name: book.get_sheet_by_name(name).to_python(skip_empty_area=False) for name in visible}
    except (CalamineError, OSError) as error:
        message = f"{path} cannot be read as a workbook ({error}); save it again, or as CSV"
        raise InvalidRequestError(message, field="file") from error
    tables = {name: records for name, rows in sheets.items() if (records := list(_sheet_records(rows)))}
    if not tables:
        message = f"{path} has no sheet with rows in a column `prompt`; write that above the prompts"
        raise InvalidRequestError(message, field="file")
    first, *others = tables
    if others:
        say(f"only the sheet {shown(first)} is read, not {', '.join(map(shown, others))}")
    return tables[first]


def _sheet_records(rows: Sequence[Sequence[object]]) -> Iterator[Record]:
    """Yield the rows below the one that names the columns, as the sheet's CSV would give them."""
    texts = [[_cell_text(cell) for cell in row] for row in rows]
    headers = [row for row in texts[:HEAD] if find_column(row, PROMPT_COLUMNS)]
    if not headers:
        return
    names = max(headers, key=lambda row: sum(map(bool, row)))  # not a title such as "Prompts"
    above = texts.index(names) + 1
    for number, cells in enumerate(texts[above:], above + 1):
        named: dict[str, list[str]] = {}
        for name, cell in zip(names, cells, strict=True):
            if name and cell:
                named.setdefault(name, []).append(cell)
        if named and cells != names and not REMARK.match(next(filter(None, cells))):
            yield Record(number, {name: same if same[1:] else same[0] for name, same in named.items()})


def _cell_text(cell: object) -> str:
    """Return a cell as text. Workbooks store whole numbers as floats."""
    if isinstance(cell, float) and cell.is_integer():
        return str(int(cell))
    return str(cell).strip()
