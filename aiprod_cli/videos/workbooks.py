"""a workbook -> the filled cells of its visible sheets, as text

Time and memory follow the cells, however far apart they are. calamine's follow the rectangle
around them, so it reads only the binary formats (`binary_workbooks.py`).
"""

import json
import posixpath
import re
import subprocess
import sys
import zlib
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers.expat import ExpatError, ParserCreate
from zipfile import BadZipFile, ZipFile, is_zipfile

from aiprod_cli.videos import binary_workbooks
from aiprod_components.errors import DecoderError, InvalidRequestError

Cells = dict[int, str]  # by column, from 1
Sheet = list[tuple[int, Cells]]  # the filled rows, each with its number

WORKBOOKS = (".xlsx", ".xlsm", ".xlsb", ".xls", ".ods")
DAMAGE = (OSError, EOFError, BadZipFile, zlib.error, ExpatError, LookupError, ValueError, RuntimeError)
CHUNK_BYTES = 1 << 16
# What calamine may take: so much, and so much more for each byte of the file.
BINARY_MEMORY = 200_000_000
BINARY_MEMORY_PER_BYTE = 200
FREE_REPEATS = 200_000  # cells that an .ods file may repeat, beside one for each byte of its XML
COLUMN_LETTERS = re.compile(r"[A-Z]{1,3}")
ESCAPED = re.compile(r"_x(00[0-9A-Fa-f]{2})_")
DATE_FORMATS = {str(number) for number in (*range(14, 23), 45, 46, 47)}  # that Excel has built in
FORMAT_LITERALS = re.compile(r'"[^"]*"|[\\_*].|\[(?![hms]+\])[^\]]*\]|;.*', re.IGNORECASE)
EPOCH = datetime(1899, 12, 30)
EPOCH_OF_MACS = datetime(1904, 1, 1)


def read_workbook(path: Path) -> dict[str, Sheet]:
    """Return the visible sheets by name. Raises InvalidRequestError."""
    try:
        if is_zipfile(path):
            with ZipFile(path) as archive:
                book = _Archive(archive)
                if "content.xml" in book:
                    return _read_ods(book)
                if "xl/workbook.bin" not in book:
                    return _read_xlsx(book)
        return _read_binary(path)
    except DAMAGE as error:
        message = f"{path} cannot be read as a workbook ({error}); save it again as .xlsx, or as CSV"
        raise InvalidRequestError(message, field="file") from error


def _read_binary(path: Path) -> dict[str, Sheet]:
    memory = BINARY_MEMORY + BINARY_MEMORY_PER_BYTE * path.stat().st_size
    command = [sys.executable, "-P", binary_workbooks.__file__, str(path), str(memory)]
    ended = subprocess.run(command, capture_output=True, check=False)
    if ended.returncode == binary_workbooks.UNREADABLE:
        raise ValueError(json.loads(ended.stdout))
    if ended.returncode > 0:
        last_line = ended.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        if not last_line.startswith(("MemoryError", "pyo3_runtime.PanicException")):  # calamine panics on some damaged files
            raise DecoderError(f"AIPROD's reader of workbooks failed on {path} ({last_line}); report it, and save the file as .xlsx or CSV")
    if ended.returncode:
        raise ValueError(f"it is damaged, or has a cell so far from the others that it needs over {memory // 10**6} MB")
    return {
        name: [(number, texts) for number, cells in rows if (texts := _as_texts(cells))] for name, rows in json.loads(ended.stdout).items()
    }


def _as_texts(cells: Sequence[tuple[int, object]]) -> Cells:
    return {column: text for column, cell in cells if (text := _as_text(cell))}


def _as_text(cell: object) -> str:
    """Return a cell as text. Workbooks store whole numbers as floats."""
    if isinstance(cell, float) and cell.is_integer():
        return str(int(cell))
    return str(cell).strip()


class _Archive:
    """The XML files of a workbook. Their tags and attributes are given without prefixes."""

    def __init__(self, archive: ZipFile) -> None:
        self._archive = archive
        self._files = {file.filename.replace("\\", "/").lower(): file for file in archive.infolist()}

    def __contains__(self, name: str) -> bool:
        return name.lower() in self._files

    def size_of(self, name: str) -> int:
        return self._files[name.lower()].file_size

    def elements(self, name: str, *tags: str) -> Iterator[Element]:
        """Yield a file's elements with these tags as they end, and empty each afterwards."""
        if name not in self:
            raise ValueError(f"it lacks {name}")
        tree = TreeBuilder()
        ended: list[Element] = []

        def start(tag: str, attributes: dict[str, str]) -> None:
            # LibreOffice repeats some attributes under a prefix of its own, with other values.
            own = {key.rpartition(":")[2]: value for key, value in reversed(attributes.items())}
            tree.start(tag.rpartition(":")[2], own)

        def end(tag: str) -> None:
            if (element := tree.end(tag.rpartition(":")[2])).tag in tags:
                ended.append(element)

        parser = ParserCreate()
        parser.StartElementHandler = start
        parser.EndElementHandler = end
        parser.CharacterDataHandler = tree.data
        with self._archive.open(self._files[name.lower()]) as file:
            is_last = False
            while not is_last:
                chunk = file.read(CHUNK_BYTES)
                is_last = not chunk
                parser.Parse(chunk, is_last)
                for element in ended:
                    yield element
                    element.clear()
                ended.clear()


def _read_xlsx(book: _Archive) -> dict[str, Sheet]:
    main = next((file for _, kind, file in _links(book, "") if kind == "officeDocument"), "xl/workbook.xml")
    links = list(_links(book, main))
    by_id = {link: file for link, _, file in links}
    by_kind = {"sharedStrings": "xl/sharedStrings.xml", "styles": "xl/styles.xml"} | {kind: file for _, kind, file in links}
    is_of_mac = any(each.get("date1904") in ("1", "true") for each in book.elements(main, "workbookPr"))
    reader = _XlsxReader(book, by_kind["sharedStrings"], by_kind["styles"], epoch=EPOCH_OF_MACS if is_of_mac else EPOCH)
    visible = (each.attrib for each in book.elements(main, "sheet") if each.get("state", "visible") == "visible")
    return {sheet["name"]: list(reader.rows(by_id[sheet["id"]])) for sheet in visible if sheet.get("id")}


def _links(book: _Archive, source: str) -> Iterator[tuple[str, str, str]]:
    """Yield the id, the kind and the file of everything that a file of the archive refers to."""
    folder, name = posixpath.split(source)
    listed = posixpath.join(folder, "_rels", f"{name}.rels")
    for link in book.elements(listed, "Relationship") if listed in book else ():
        file = posixpath.normpath(posixpath.join(folder, link.attrib["Target"])).lstrip("/")
        yield link.attrib["Id"], posixpath.basename(link.get("Type", "")), file


class _XlsxReader:
    """Reads sheets with the texts and the formats that they share."""

    def __init__(self, book: _Archive, texts: str, styles: str, *, epoch: datetime) -> None:
        self._book = book
        self._epoch = epoch
        self._texts = [_rich_text(each) for each in book.elements(texts, "si")] if texts in book else []
        self._date_styles = _date_styles(book, styles) if styles in book else set[str]()

    def rows(self, file: str) -> Iterator[tuple[int, Cells]]:
        number = 0
        for row in self._book.elements(file, "row"):
            number = int(row.get("r", number + 1))
            cells: Cells = {}
            column = 0
            for cell in row.findall("c"):
                column = _column_of(cell.get("r", "")) or column + 1
                if text := _as_text(self._value(cell)):
                    cells[column] = text
            if cells:
                yield number, cells

    def _value(self, cell: Element) -> object:
        if (inline := cell.find("is")) is not None:
            return _rich_text(inline)
        value = cell.findtext("v", "").strip()
        if not value or cell.get("t") == "e":  # an error, such as #N/A
            return ""
        match cell.get("t", "n"):
            case "s":
                return self._texts[int(value)]
            case "b":
                return value not in ("0", "false")
            case "n" if cell.get("s", "0") in self._date_styles:
                return self._date(float(value))
            case "n":
                return int(value) if value.isdecimal() else float(value)
            case _:  # the text of a formula, or a date in ISO's form
                return _unescape(value)

    def _date(self, days: float) -> object:
        """Return a date or a time, which must not pass for a number: Excel makes one of 16:9."""
        try:
            moment = self._epoch + timedelta(seconds=round(days * 24 * 60 * 60))
        except OverflowError:
            return days
        if 0 <= days < 1:
            return moment.time()
        return moment.date() if days.is_integer() else moment


def _date_styles(book: _Archive, file: str) -> set[str]:
    """Return the numbers of the styles that show a date or a time."""
    is_date = dict.fromkeys(DATE_FORMATS, True)
    styles: list[str] = []
    for listed in book.elements(file, "numFmts", "cellXfs"):
        styles += [each.get("numFmtId", "") for each in listed.findall("xf")]
        for each in listed.findall("numFmt"):
            signs = FORMAT_LITERALS.sub("", each.get("formatCode", "")).lower()
            is_date[each.get("numFmtId", "")] = not set(signs).isdisjoint("ymdhs")
    return {str(number) for number, style in enumerate(styles) if is_date.get(style)}


def _column_of(reference: str) -> int:
    """Return 28 for AB7, and 0 where a cell does not say where it is."""
    letters = COLUMN_LETTERS.match(reference.upper())
    column = 0
    for letter in letters[0] if letters else "":
        column = 26 * column + ord(letter) - ord("A") + 1
    return column


def _rich_text(element: Element) -> str:
    """Join the runs of a text, without the hints on how to pronounce it."""
    runs = (element, *element.findall("r"))
    return _unescape("".join(run.findtext("t", "") for run in runs))


def _unescape(text: str) -> str:
    return ESCAPED.sub(lambda found: chr(int(found[1], 16)), text)


def _read_ods(book: _Archive) -> dict[str, Sheet]:
    sheets: dict[str, Sheet] = {}
    hidden_styles: set[str] = set()
    rows: Sheet = []
    number = 1
    repeats = _Repeats(FREE_REPEATS + book.size_of("content.xml"))
    for element in book.elements("content.xml", "style", "table-row", "table"):
        if element.tag == "table-row":
            count = int(element.get("number-rows-repeated", 1))
            if cells := _ods_cells(element, repeats):
                repeats.spend((count - 1) * len(cells))
                rows += [(each, cells) for each in range(number, number + count)]
            number += count
        elif element.tag == "table":
            if element.get("style-name") not in hidden_styles:
                sheets[element.get("name", "")] = rows
            rows = []
            number = 1
        elif element.find("table-properties[@display='false']") is not None:
            hidden_styles.add(element.get("name", ""))
    return sheets


class _Repeats:
    """Limits what an .ods file repeats, since a few bytes of it can fill a whole sheet."""

    def __init__(self, most: int) -> None:
        self._left = most

    def spend(self, count: int) -> None:
        self._left -= max(count, 0)
        if self._left < 0:
            raise ValueError("whole columns or rows are filled with one value, which you should delete")


def _ods_cells(row: Element, repeats: _Repeats) -> Cells:
    cells: Cells = {}
    column = 1
    for cell in row:
        count = int(cell.get("number-columns-repeated", 1))
        if text := _as_text(_ods_value(cell, repeats)):
            repeats.spend(count - 1)
            cells |= dict.fromkeys(range(column, column + count), text)
        column += count
    return cells


def _ods_value(cell: Element, repeats: _Repeats) -> object:
    if (number := cell.get("value")) is not None:
        return float(number)
    if (truth := cell.get("boolean-value")) is not None:
        return truth.lower() == "true"
    written = cell.get("date-value") or cell.get("time-value") or cell.get("string-value")
    return written or "\n".join(_ods_text(paragraph, repeats) for paragraph in cell.findall("p"))


def _ods_text(element: Element, repeats: _Repeats) -> str:
    if element.tag == "s":
        repeats.spend(spaces := int(element.get("c", 1)))
        return " " * spaces
    own = {"tab": "\t", "line-break": "\n"}.get(element.tag, element.text or "")
    return own + "".join(_ods_text(inner, repeats) + (inner.tail or "") for inner in element)
