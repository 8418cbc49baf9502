"""Print the non-empty cells of a spreadsheet file (a workbook) as JSON, for `aiprod batch`.

`workbooks.py` runs this file as a program, with two arguments: the workbook's path and a memory limit in bytes.
A separate process is needed because of calamine, the library that reads the workbook. It allocates memory for the
whole rectangle that encloses a sheet's cells, and aborts the process if that fails.
"""

import json
import re
import resource
import sys
from contextlib import suppress
from pathlib import Path
from zipfile import BadZipFile, ZipFile, is_zipfile

from python_calamine import CalamineError, CalamineSheet, CalamineWorkbook, CellError, CellErrorType, SheetTypeEnum, SheetVisibleEnum

# Exit codes.
UNREADABLE = 3  # the file is not a readable workbook; the output says why
TOO_LARGE = 4  # reading the workbook exceeds the memory limit
FORMULA_ERROR = 5  # a formula has an error as its value, such as #DIV/0!; the output says where, and which
# Matches the XML of a cell with a formula but no computed value, as openpyxl and pandas save it.
# Cells of type "str" are excluded: Excel saves that type for a formula whose computed value is empty.
FORMULA_WITHOUT_VALUE = re.compile(rb'<c (?![^>]*t="str")[^>]*><f\b[^>]*>[^<]*</f>(<v ?/>|<v></v>|</c>)')
# Matches the XML of an .ods formula that shows an error and has 0 or "" as its value. calamine reads that value, unless the cell is
# a text with LibreOffice's mark for errors. #N/A stands for a missing value, so it matters only as 0.
UNMARKED_ERROR = re.compile(
    rb"<table:table-cell (?=[^>]*table:formula=)"
    rb'(?:(?=[^>]*office:value="0")|(?=[^>]*office:string-value="")(?![^>]*calcext:value-type="error")(?![^>]*>\s*<text:p>#N/A))'
    rb"[^>]*>\s*<text:p>(#[^<\s]{1,30}[!?]|#N/A|Err:\d+)</text:p>"
)
CHUNK_BYTES = 1 << 20  # how much of a sheet's XML is read at a time
MAX_EXACT_INTEGER = 2**53 - 1  # above it, several integers share one float


class _FormulaError(Exception):
    """A cell has an error as its value. The args are the sheet's name and the cell's name, if known, and the error."""


def main(path: str, memory_bytes: str) -> int:
    """Print a JSON pair: the visible sheets by name, and whether any formula lacks its value. Return the exit code."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # an abort must not leave a core dump
    with suppress(ValueError, OSError):  # a lower limit is already set, or macOS refuses the limit
        resource.setrlimit(resource.RLIMIT_AS, (int(memory_bytes), int(memory_bytes)))
    try:
        # Detect the format from the content, not the name: some programs save .xlsx as .xls.
        with Path(path).open("rb") as file, CalamineWorkbook.from_filelike(file) as book:
            tables = (each for each in book.sheets_metadata if each.typ == SheetTypeEnum.WorkSheet)
            visible = (each.name for each in tables if each.visible == SheetVisibleEnum.Visible)
            sheets = {name: _filled_rows(book.get_sheet_by_name(name)) for name in visible}
        if found := _search_xml(path, "content.xml", UNMARKED_ERROR):
            raise _FormulaError(None, None, found[1].decode(errors="replace"))
        has_formula_without_value = _search_xml(path, "xl/worksheets/", FORMULA_WITHOUT_VALUE) is not None
        sys.stdout.write(json.dumps([sheets, has_formula_without_value]))
    except _FormulaError as error:
        json.dump(error.args, sys.stdout)
        return FORMULA_ERROR
    except (CalamineError, OSError, BadZipFile) as error:
        json.dump(str(error), sys.stdout)
        return UNREADABLE
    except BaseException as error:
        # calamine is written in Rust, and panics on some huge or damaged sheets. PanicException cannot be imported.
        if isinstance(error, MemoryError) or type(error).__name__ == "PanicException":
            return TOO_LARGE
        raise
    return 0


def _filled_rows(sheet: CalamineSheet) -> list[tuple[int, list[tuple[int, str]]]]:
    """Return each filled row's number, with the columns and texts of its filled cells. Raises _FormulaError."""
    first_row, first_column = sheet.start or (0, 0)
    rows: list[tuple[int, list[tuple[int, str]]]] = []
    for number, row in enumerate(sheet.to_python(preserve_errors=True), first_row + 1):
        cells: list[tuple[int, str]] = []
        for column, cell in enumerate(row, first_column + 1):
            if isinstance(cell, CellError):
                if cell.type != CellErrorType.NA:  # #N/A stands for a missing value
                    raise _FormulaError(sheet.name, f"{_column_letters(column)}{number}", cell.value)
            elif cell != "" and (text := _as_text(cell)):
                cells.append((column, text))
        if cells:
            rows.append((number, cells))
    return rows


def _column_letters(column: int) -> str:
    """Return the name of a column that is counted from 1, such as AB for 28."""
    before, last = divmod(column - 1, 26)
    return (_column_letters(before) if before else "") + chr(ord("A") + last)


def _as_text(cell: object) -> str:
    """Return a cell as text. Workbooks store whole numbers as floats, so a very large one gets an exponent, not invented digits."""
    if isinstance(cell, float) and abs(cell) > MAX_EXACT_INTEGER:
        return f"{cell:.14E}"
    return str(int(cell) if isinstance(cell, float) and cell.is_integer() else cell).strip()


def _search_xml(path: str, prefix: str, pattern: re.Pattern[bytes]) -> re.Match[bytes] | None:
    """Return the first match in the zipped files whose names begin with `prefix`, for what calamine does not report."""
    if not is_zipfile(path):
        return None
    with ZipFile(path) as archive:
        for name in (name for name in archive.namelist() if name.startswith(prefix)):
            with archive.open(name) as sheet:
                last = b""
                while chunk := sheet.read(CHUNK_BYTES):
                    if found := pattern.search(last + chunk):
                        return found
                    last = chunk
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
