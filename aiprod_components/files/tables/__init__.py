"""Read the tables of batches and datasets: CSV, JSON, JSON lines and the sheets of workbooks."""

from pathlib import Path

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.tables.grids import read_csv
from aiprod_components.files.tables.json_tables import is_json, read_json_table, skip_to_value
from aiprod_components.files.tables.records import Columns, Table
from aiprod_components.files.text_files import read_user_text


def read_table(path: str | Path, *, columns: Columns = (), encoding: str | None = None) -> Table:
    """Read a table in JSON, JSON lines or CSV, with its faulty rows. Raises InvalidRequestError when it is no table, or is ambiguous.

    The content tells the format, not the file's name. `columns` has the names that each known column may have; a table needs the first.
    They tell the header from titles above it, and are the keys and values of a JSON object such as {"a.mp4": "a caption"}.
    Columns without a name are left out, as are empty cells, and columns with one name give a list.
    """
    text = read_user_text(path, encoding=encoding)
    if skip_to_value(text, 0) == len(text):
        raise InvalidRequestError(f"{path} is empty; write a line with the names of its columns, and one for each row", field=str(path))
    return read_json_table(text, path, columns) if is_json(text) else read_csv(text.split("\n"), path, columns)
