"""Define the rows of a table that was read from a file, and find a column by any of its accepted names."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from aiprod_components.errors import shown
from aiprod_components.files.text_files import bare_name

Names = Sequence[str | re.Pattern[str]]  # the accepted names of one column; the first is the usual one
Columns = Sequence[Names]  # the columns that a caller looks for; a table must have the first of them
MAX_SHOWN_KEYS = 12  # max number of unread keys that `Table.note` lists


@dataclass(frozen=True)
class Record:
    """A row of a table, with the line where it begins and the reason why it cannot be read, if any.

    `fields` holds the cells by column name. `key` is the row's key if the rows are the values of a JSON object.
    """

    line: int
    fields: dict[str, Any]
    error: str = ""
    key: str = ""


@dataclass(frozen=True)
class Table:
    """The rows of a file, and what the reader has skipped.

    `titles` are the skipped lines above the header. `unread_keys` are the keys of a JSON object that hold no rows, such
    as "version" in {"version": 1, "rows": [...]}.
    """

    records: list[Record]
    header_line: int = 0  # 0: it has no header
    titles: Sequence[str] = ()
    unread_keys: Sequence[str] = ()

    @property
    def note(self) -> str:
        """A note for the user on what was skipped, or an empty string. The caller puts the file's name before the note."""
        if self.unread_keys:
            return f"has keys beside its rows, which are not read: {', '.join(map(shown, self.unread_keys[:MAX_SHOWN_KEYS]))}"
        if self.titles:
            more = f" and {len(self.titles) - 1} more" if self.titles[1:] else ""
            return f"has lines above its header, which are skipped as a title: {shown(self.titles[0])}{more}"
        return ""


def find_column(names: Iterable[str], known: Names) -> str | None:
    """Return the entry of `names` (a header's cells) that matches one of a column's `known` names, or None.

    Earlier `known` names win. Letter case and punctuation are ignored.
    """
    names = list(names)
    spelled = {bare_name(name): name for name in names}
    for each in known:
        found = spelled.get(bare_name(each)) if isinstance(each, str) else next(filter(each.fullmatch, names), None)
        if found is not None:
            return found
    return None
