"""a cell of a table, as pandas, NumPy, R or Excel wrote it -> the name or the texts that it means"""

import ast
import re
import warnings
from contextlib import suppress
from math import isnan

# What programs write for a cell without a value, and for a formula that failed.
MISSING = {"NA", "N/A", "n/a", "<NA>", "NaN", "nan", "NULL", "null", "None", "\\N", "#N/A", "#REF!", "#VALUE!", "#NAME?"}
ELEMENT = re.compile(r"""'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+"|None|null|nan""", re.DOTALL)
PRINTED_LIST = re.compile(rf"\[\s*(?:(?:{ELEMENT.pattern})[\s,]*)*+\]", re.DOTALL)


def name_in(cell: object) -> str:
    """Return a cell without what no file's name can have, such as the zeros that a crash leaves at the end of a table."""
    return re.sub(r"[\0\ud800-\udc7f\udd00-\udfff]", "", str(cell)).strip()


def texts_in(cell: object) -> list[object]:
    """Return the captions in a cell. pandas writes a list or an array into CSV as Python prints it."""
    if isinstance(cell, str) and PRINTED_LIST.fullmatch(cell):
        # One by one: NumPy prints no commas, and Python joins texts that have none between them.
        with suppress(ValueError, SyntaxError), warnings.catch_warnings(action="ignore"):
            cell = [ast.literal_eval(element) for element in ELEMENT.findall(cell) if element not in MISSING]
    values: list[object] = cell if isinstance(cell, list) else [cell]
    return [str(value) if type(value) in (int, float) else value for value in values if not is_missing(value)]


def is_missing(cell: object) -> bool:
    """Return whether a cell stands for no value."""
    return cell is None or (isinstance(cell, float) and isnan(cell)) or (isinstance(cell, str) and cell.strip() in MISSING)
