"""A program that prints the filled cells of an .xls or .xlsb workbook as JSON: FILE MEMORY_BYTES

calamine allocates the whole rectangle around a sheet's cells, and aborts where it cannot. So it
runs in a process of its own, with a limit on its memory.
"""

import json
import resource
import sys
from contextlib import suppress

from python_calamine import CalamineError, CalamineSheet, CalamineWorkbook, SheetTypeEnum, SheetVisibleEnum

UNREADABLE = 3  # the exit code where the output says what is wrong with the file


def main(path: str, memory_bytes: str) -> int:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError, OSError):  # a lower limit is set already, or macOS takes none
        resource.setrlimit(resource.RLIMIT_AS, (int(memory_bytes), int(memory_bytes)))
    try:
        with CalamineWorkbook.from_path(path) as book:
            tables = (each for each in book.sheets_metadata if each.typ == SheetTypeEnum.WorkSheet)
            visible = (each.name for each in tables if each.visible == SheetVisibleEnum.Visible)
            sheets = {name: _filled_rows(book.get_sheet_by_name(name)) for name in visible}
    except (CalamineError, OSError) as error:
        json.dump(str(error), sys.stdout)
        return UNREADABLE
    sys.stdout.write(json.dumps(sheets, default=str))
    return 0


def _filled_rows(sheet: CalamineSheet) -> list[tuple[int, list[tuple[int, object]]]]:
    """Return each filled row's number, with the columns and values of its filled cells."""
    first_row, first_column = sheet.start or (0, 0)
    return [
        (number, [(column, cell) for column, cell in enumerate(row, first_column + 1) if cell != ""])
        for number, row in enumerate(sheet.to_python(), first_row + 1)
        if row.count("") < len(row)
    ]


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
