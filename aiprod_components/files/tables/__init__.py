"""Read the tables of batches and datasets: CSV, JSON, JSON lines and the sheets of workbooks."""

from pathlib import Path

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.tables.grids import read_csv
from aiprod_components.files.tables.json_tables import is_json, read_json_table, skip_to_value
from aiprod_components.files.tables.records import Columns, Table
from aiprod_components.files.text_files import read_user_text


def read_table(path: str | Path, *, columns: Columns = (), encoding: str | None = None) -> Table:
    """Read a table in JSON, JSON lines or CSV. The format is detected from the content, not from the file's name.

    `columns` lists the accepted names of each column that the caller knows; the first column is required. The header is
    recognized by these names, so title rows above it are skipped. In a JSON object such as {"a.mp4": "a caption"}, the
    keys become the first column and the values the second.

    Unnamed columns and empty cells are left out, and columns with the same name give a list. An invalid row is returned
    as a record with an error. Raises InvalidRequestError if the file is no table, or is ambiguous.
    """
    text = read_user_text(path, encoding=encoding)
    if skip_to_value(text, 0) == len(text):
        raise InvalidRequestError(f"{path} is empty; write a line with the names of its columns, and one for each row", field=str(path))
    return read_json_table(text, path, columns) if is_json(text) else read_csv(text.split("\n"), path, columns)
