"""Parse the file name or the captions in a cell of a dataset's table, as pandas, NumPy, R or Excel wrote it."""

import ast
import json
import re
import warnings
from contextlib import suppress
from math import isnan

# Placeholders for an empty cell, and Excel's formula errors in several languages.
MISSING_VALUES = {
    *("NA", "N/A", "n/a", "<NA>", "NaN", "nan", "NULL", "null", "None", "\\N"),
    *("#N/A", "#NV", "#N/D", "#N/B", "#REF!", "#BEZUG!", "#VALUE!", "#WERT!", "#VALEUR!", "#NAME?", "#DIV/0!", "#NUM!", "#SPILL!"),
}
# QUOTED matches a Python string literal. ELEMENT matches one item of a printed list: a string, bytes or a missing
# value. ELEMENTS matches all items between the brackets, with or without commas.
QUOTED = r"""(?:'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+")"""
ELEMENT = re.compile(rf"b?{QUOTED}|None|null|nan|<NA>", re.DOTALL)
ELEMENTS = rf"\s*(?:(?:{ELEMENT.pattern}|np\.str_\({QUOTED}\))[\s,]*)*+"
# Python's repr of a list, an array, a tuple or bytes
PYTHON_REPR = re.compile(rf"\[{ELEMENTS}\]|\({QUOTED},{ELEMENTS}\)|b{QUOTED}", re.DOTALL)


def parse_file_name(cell: object) -> str:
    """Return the file name in a cell, without characters that no name can have, such as the NUL bytes that a crash leaves."""
    # Surrogates are removed too, except U+DC80 to U+DCFF: Python uses those for a name's bytes that are not UTF-8.
    return re.sub(r"[\0\ud800-\udc7f\udd00-\udfff]", "", str(cell)).strip()


def parse_captions(cell: object) -> list[object]:
    """Return the captions in a cell: one, several or none.

    A CSV cell may hold a list as Python prints it, such as `['a cat', 'a dog']`, because pandas writes lists that way.
    Numbers become strings. Values of other types are returned unchanged, so that the caller can refuse them.
    """
    if isinstance(cell, str):
        with suppress(ValueError, SyntaxError, TypeError, RecursionError), warnings.catch_warnings(action="ignore"):
            cell = _parse_repr(cell)
    values: list[object] = cell if isinstance(cell, list) else [cell]
    return [str(value) if type(value) in (int, float) else value for value in values if not is_missing(value)]


def _parse_repr(cell: str) -> object:
    """Parse a cell that is a printed list, array, tuple or bytes. Return any other cell unchanged."""
    # A printed list of dicts is the raw response of a captioning model. Parse it, so that the caller refuses the dicts.
    # As a string, the whole response would pass for a caption.
    if cell.startswith("[{'"):
        return ast.literal_eval(cell)
    if not PYTHON_REPR.fullmatch(cell):
        return cell
    with suppress(ValueError):
        return json.loads(cell)  # JSON first: Python's parser would leave an escaped emoji as two surrogates
    # Parse each item alone: NumPy prints no commas, and Python would concatenate adjacent strings.
    values = [ast.literal_eval(element) for element in ELEMENT.findall(cell) if element not in MISSING_VALUES]
    return [value.decode() if isinstance(value, bytes) else value for value in values]


def is_missing(cell: object) -> bool:
    """Return whether a cell stands for no value."""
    if isinstance(cell, str):
        return cell.strip() in MISSING_VALUES
    return cell is None or (isinstance(cell, float) and isnan(cell))
