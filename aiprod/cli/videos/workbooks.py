"""Read the non-empty cells of a spreadsheet file (a workbook) as text.

The library calamine does the reading. It aborts its process when memory runs out, so it runs in a child process
(`workbook_process.py`).
"""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from aiprod.cli.videos import workbook_process
from aiprod_components.errors import DecoderError, InvalidRequestError, shown
from aiprod_components.files.tables.grids import Sheet

WORKBOOK_SUFFIXES = (".xlsx", ".xlsm", ".xlsb", ".xls", ".ods")
# The child's memory limit in bytes is BASE_MEMORY, plus MEMORY_PER_BYTE for each byte of the file.
BASE_MEMORY = 200_000_000
MEMORY_PER_BYTE = 200


def read_workbook(path: Path, say: Callable[[str], object]) -> dict[str, Sheet]:
    """Return the visible sheets by name. `say` prints a warning for the user. Raises InvalidRequestError."""
    max_bytes = BASE_MEMORY + MEMORY_PER_BYTE * (path.stat().st_size if path.is_file() else 0)
    # `-P` keeps the script's folder out of `sys.path`, where its files could shadow other modules.
    command = [sys.executable, "-P", workbook_process.__file__, str(path), str(max_bytes)]
    child = subprocess.run(command, capture_output=True, check=False)
    if child.returncode == workbook_process.UNREADABLE:
        message = f"{path} cannot be read as a workbook ({json.loads(child.stdout)}); save it again as .xlsx, or as CSV"
        raise InvalidRequestError(message, field="file")
    if child.returncode == workbook_process.FORMULA_ERROR:
        sheet, cell, error = json.loads(child.stdout)
        place = f"{path}, sheet {shown(sheet)}: cell {cell}" if cell else f"{path}: a cell"
        raise InvalidRequestError(f"{place} has the formula error {error}; correct or clear that cell", field="file")
    if child.returncode == workbook_process.TOO_LARGE or child.returncode < 0:  # calamine aborts when memory runs out
        problem = f"is damaged, or has a cell so far from the others that it needs over {max_bytes // 10**6} MB"
        raise InvalidRequestError(f"{path} {problem}; copy the rows into a new workbook, or save them as CSV", field="file")
    if child.returncode:
        last_line = child.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise DecoderError(f"AIPROD's reader of workbooks failed on {path} ({last_line}); report it, and save the file as CSV")
    sheets, lacks_values = json.loads(child.stdout)
    if lacks_values:
        say(f"{path} has formulas without values, which are read as empty cells; to calculate them, save it in Excel or LibreOffice")
    return {name: [(row_number, dict(cells)) for row_number, cells in rows] for name, rows in sheets.items()}
