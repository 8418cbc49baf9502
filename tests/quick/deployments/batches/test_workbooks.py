"""A workbook gives the cells of its visible sheets, and one that needs too much memory is refused."""

import struct
import sys
from dataclasses import dataclass
from zipfile import ZipFile

import pytest

from aiprod.cli.videos.batch_rows import read_rows
from aiprod.cli.videos.workbooks import read_workbook
from aiprod_client import VideoSettings
from aiprod_components.errors import DecoderError, InvalidRequestError

# Cells by row and column, counted from 0.
SHOTS = {
    (0, 0): "Prompts",
    (2, 0): "ID",
    (2, 1): "Prompt",
    (2, 3): "Seconds",
    (3, 0): "# summer",
    (4, 0): 12,
    (4, 1): "a ball",
    (4, 3): 0.5,
}
ROW = ("12", {"prompt": "a ball", "seconds": 0.5})
LAST_CELL = (1_048_575, 16_383)


@dataclass
class Failed:
    """A cell whose value is an error: a formula's result, or pasted as a value. `code` stands for it in the binary formats."""

    text: str
    code: int
    is_formula: bool = True


def by_row(cells):
    rows = {}
    for (row, column), value in sorted(cells.items()):
        rows.setdefault(row, []).append((column, value))
    return rows.items()


def letters(column):
    return (letters(column // 26 - 1) if column >= 26 else "") + chr(ord("A") + column % 26)


def write_zip(path, files):
    with ZipFile(path, "w") as book:
        for name, content in files.items():
            book.writestr(name, content)
    return path


def links(*targets):
    kind = "http://schemas.openxmlformats.org/officeDocument/2006/relationships/"
    listed = (f'<Relationship Id="r{at}" Type="{kind}{name}" Target="{target}"/>' for at, (name, target) in enumerate(targets))
    return f"<Relationships>{''.join(listed)}</Relationships>"


def write_xlsx(path, sheets, more=()):
    def cell(row, column, value):
        if isinstance(value, Failed):
            return f'<c r="{letters(column)}{row + 1}" t="e">{"<f>A1</f>" * value.is_formula}<v>{value.text}</v></c>'
        content = f' t="inlineStr"><is><t>{value}</t></is>' if isinstance(value, str) else f"><v>{value}</v>"
        return f'<c r="{letters(column)}{row + 1}"{content}</c>'

    def sheet(cells):
        rows = (f'<row r="{row + 1}">{"".join(cell(row, *each) for each in filled)}</row>' for row, filled in by_row(cells))
        return f"<worksheet><sheetData>{''.join(rows)}</sheetData></worksheet>"

    names = (f'<sheet name="{name}" r:id="r{at}" state="{"hidden" if name == "Hidden" else "visible"}"/>' for at, name in enumerate(sheets))
    files = {
        "_rels/.rels": links(("officeDocument", "xl/workbook.xml")),
        "xl/workbook.xml": f"<workbook><sheets>{''.join(names)}</sheets></workbook>",
        "xl/_rels/workbook.xml.rels": links(*(("worksheet", f"worksheets/{name}.xml") for name in sheets)),
    }
    return write_zip(path, files | {f"xl/worksheets/{name}.xml": sheet(cells) for name, cells in sheets.items()} | dict(more))


def write_ods(path, sheets):
    def cell(value):
        if isinstance(value, Failed):
            kind = 'office:value-type="string" office:string-value="" calcext:value-type="error"'
            formula = 'table:formula="of:=[.A1]"' * value.is_formula
            return f"<table:table-cell {formula} {kind}><text:p>{value.text}</text:p></table:table-cell>"
        if isinstance(value, str):
            return f'<table:table-cell office:value-type="string"><text:p>{value}</text:p></table:table-cell>'
        return f'<table:table-cell office:value-type="float" office:value="{value}"/>'

    def spaced(pairs, write, gap):
        parts = []
        free = 0
        for at, content in pairs:
            parts += [gap.format(at - free) if at > free else "", write(content)]
            free = at + 1
        return "".join(parts)

    def row(filled):
        gap = '<table:table-cell table:number-columns-repeated="{}"/>'
        return f"<table:table-row>{spaced(filled, cell, gap)}</table:table-row>"

    def sheet(name, cells):
        gap = '<table:table-row table:number-rows-repeated="{}"><table:table-cell/></table:table-row>'
        rows = cells if isinstance(cells, str) else spaced(by_row(cells), row, gap)
        return f'<table:table table:name="{name}" table:style-name="{name}">{rows}</table:table>'

    hidden = '<style:style style:name="Hidden"><style:table-properties table:display="false"/></style:style>'
    files = {
        "mimetype": "application/vnd.oasis.opendocument.spreadsheet",
        "META-INF/manifest.xml": "<manifest:manifest/>",
        "content.xml": f"<office:spreadsheet>{hidden}{''.join(sheet(*each) for each in sheets.items())}</office:spreadsheet>",
    }
    return write_zip(path, files)


def write_xlsb(path, sheets):
    def varying(number):
        return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varying(number // 128)

    def record(kind, content=b""):
        return varying(kind) + varying(len(content)) + content

    def text(value):
        return struct.pack("<I", len(value)) + value.encode("utf-16-le")

    def cell(column, value):
        place = struct.pack("<II", column, 0)
        if isinstance(value, Failed):
            formula = struct.pack("<HIBBI", 0, 2, 0x1C, value.code, 0)
            return record(11, place + bytes([value.code]) + formula) if value.is_formula else record(3, place + bytes([value.code]))
        return record(6, place + text(value)) if isinstance(value, str) else record(5, place + struct.pack("<d", value))

    def sheet(cells):
        rows = (record(0, struct.pack("<I21x", row)) + b"".join(cell(*each) for each in filled) for row, filled in by_row(cells))
        return record(129) + record(148, bytes(16)) + record(145) + b"".join(rows) + record(146) + record(130)

    names = (record(156, struct.pack("<II", name == "Hidden", at) + text(f"r{at}") + text(name)) for at, name in enumerate(sheets))
    files = {
        "_rels/.rels": links(("officeDocument", "xl/workbook.bin")),
        "xl/workbook.bin": b"".join(names) + record(144) + record(157) + record(132),
        "xl/_rels/workbook.bin.rels": links(*(("worksheet", f"worksheets/{name}.bin") for name in sheets)),
    }
    return write_zip(path, files | {f"xl/worksheets/{name}.bin": sheet(cells) for name, cells in sheets.items()})


def write_xls(path, sheets):
    def record(kind, content=b""):
        return struct.pack("<HH", kind, len(content)) + content

    def part(kind, records):
        return record(0x809, struct.pack("<HH12x", 0x600, kind)) + b"".join(records) + record(0x0A)

    def cell(row, column, value):
        place = struct.pack("<HHH", row, column, 0)
        if isinstance(value, Failed):
            formula = struct.pack("<BxB3xH6xHBB", 2, value.code, 0xFFFF, 2, 0x1C, value.code)
            return record(0x06, place + formula) if value.is_formula else record(0x205, place + bytes([value.code, 1]))
        if isinstance(value, str):
            return record(0x204, place + struct.pack("<HB", len(value), 1) + value.encode("utf-16-le"))
        return record(0x203, place + struct.pack("<d", value))

    def entry(name, kind, child, start, size):
        return struct.pack("<64sHBBiii36xiQ", name.encode("utf-16-le"), 2 * len(name) + 2, kind, 1, -1, -1, child, start, size)

    # The stream has a slot of 4096 bytes for the names, and one for each sheet.
    names = (
        record(0x85, struct.pack("<IBxBB", 4096 * at, name == "Hidden", len(name), 1) + name.encode("utf-16-le"))
        for at, name in enumerate(sheets, 1)
    )
    tables = (part(0x10, (cell(*place, value) for place, value in sorted(cells.items()))) for cells in sheets.values())
    stream = b"".join(each.ljust(4096, b"\0") for each in (part(5, names), *tables))
    # A compound file of 512-byte sectors: the header, the table of sectors, the directory, and the stream.
    header = struct.pack("<16x5H6x10i", 0x3E, 3, 0xFFFE, 9, 6, 0, 1, 1, 0, 4096, -2, 0, -2, 0, 0)
    chain = [-3, -2, *range(3, len(stream) // 512 + 2), -2]
    directory = entry("Root Entry", 5, 1, -2, 0) + entry("Workbook", 2, -1, 2, len(stream))
    sectors = (bytes.fromhex("d0cf11e0a1b11ae1") + header, struct.pack(f"<{len(chain)}i", *chain), directory.ljust(512, b"\0"))
    path.write_bytes(b"".join(each.ljust(512, b"\xff") for each in sectors) + stream)
    return path


WRITERS = {"xlsx": write_xlsx, "ods": write_ods, "xlsb": write_xlsb, "xls": write_xls}


def rows_of(path, **options):
    return [(row.id, row.body) for row in read_rows(path, VideoSettings(), **options)]


@pytest.mark.parametrize("kind", WRITERS)
def test_the_visible_sheet_with_prompts_is_read(kind, tmp_path):
    sheets = {"Hidden": {(0, 0): "prompt", (1, 0): "old"}, "About": {(0, 0): "Example prompt", (1, 0): "ours"}, "Shots": SHOTS}
    assert rows_of(WRITERS[kind](tmp_path / f"a.{kind}", sheets)) == [ROW]


def test_a_workbook_is_read_by_its_content_and_not_its_ending(tmp_path):
    assert rows_of(write_xlsx(tmp_path / "a.xls", {"Shots": SHOTS})) == [ROW]


def test_a_seed_with_more_digits_than_a_workbooks_number_fails_its_row(tmp_path):
    seeds = ("seed", 2**53 - 1, 2**53 + 1, str(2**53 + 1))
    cells = {(row, column): cell for row, seed in enumerate(seeds) for column, cell in enumerate(("a ball" if row else "prompt", seed))}
    exact, rounded, as_text = read_rows(write_xlsx(tmp_path / "a.xlsx", {"Shots": cells}), VideoSettings())
    assert (exact.body["seed"], as_text.body["seed"]) == (2**53 - 1, 2**53 + 1)
    assert "format its column as text" in rounded.error


def test_prompts_in_two_sheets_are_refused_so_that_none_is_left_out(tmp_path):
    with pytest.raises(InvalidRequestError, match=r"sheets 'May', 'June'.*hide all but one"):
        rows_of(write_xlsx(tmp_path / "a.xlsx", {"May": SHOTS, "June": SHOTS}))


def test_a_sheets_prompt_column_may_have_another_name(tmp_path):
    assert rows_of(write_xlsx(tmp_path / "a.xlsx", {"Shots": SHOTS | {(2, 1): "Video prompt"}})) == [ROW]
    ideas = write_xlsx(tmp_path / "a.xlsx", {"Shots": SHOTS | {(2, 1): "Idea"}})
    with pytest.raises(InvalidRequestError, match="--prompt-column"):
        rows_of(ideas)
    assert rows_of(ideas, prompt_column="idea") == [ROW]


def test_a_row_above_a_sheets_header_is_refused(tmp_path):
    with pytest.raises(InvalidRequestError, match="sheet 'Shots': line 2 looks like a row"):
        rows_of(write_xlsx(tmp_path / "a.xlsx", {"Shots": SHOTS | {(1, 0): 11, (1, 1): "a star", (1, 3): 2}}))


@pytest.mark.parametrize("kind", WRITERS)
def test_a_note_at_some_distance_changes_nothing(kind, tmp_path):
    assert rows_of(WRITERS[kind](tmp_path / f"a.{kind}", {"Shots": SHOTS | {(5000, 50): "x"}})) == [ROW]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits the address space")
@pytest.mark.parametrize("kind", ["xlsx", "ods", "xlsb"])  # an .xls sheet has only 256 columns
def test_a_stray_cell_in_the_last_corner_is_refused(kind, tmp_path):
    with pytest.raises(InvalidRequestError, match="CSV"):
        rows_of(WRITERS[kind](tmp_path / f"a.{kind}", {"Shots": SHOTS | {LAST_CELL: "x"}}))


def test_repeated_cells_are_read_unless_they_fill_the_sheet(tmp_path):
    def repeated(rows, columns):
        note = "<office:annotation><text:p>mine</text:p></office:annotation>"
        text = f"{note}<text:p>a<text:s/><text:span>b</text:span></text:p><text:p>c</text:p>"
        cell = f'<table:table-cell office:value-type="string" table:number-columns-repeated="{columns}">{text}</table:table-cell>'
        return write_ods(tmp_path / "a.ods", {"A": f'<table:table-row table:number-rows-repeated="{rows}">{cell}</table:table-row>'})

    cells = {1: "a b\nc", 2: "a b\nc"}
    assert read_workbook(repeated(2, 2), pytest.fail) == {"A": [(1, cells), (2, cells)]}
    with pytest.raises(InvalidRequestError, match="CSV"):
        read_workbook(repeated(1_048_576, 16_384), pytest.fail)


def test_excels_shared_texts_formulas_and_times_are_read(tmp_path):
    cells = {
        '<c t="s"><v>0</v></c>': "a red\rball",
        '<c t="str"><f>A1</f><v>a star</v></c>': "a star",
        '<c t="b"><v>1</v></c>': "True",
        '<c s="1"><v>0.67291666666666672</v></c>': "16:09:00",
        '<c s="2"><v>45292</v></c>': "2024-01-01",
        '<c s="3"><v>5</v></c>': "5",
    }
    formats = '<numFmt numFmtId="164" formatCode="dd/mm/yyyy"/><numFmt numFmtId="165" formatCode="[Red]0&quot; s&quot;"/>'
    styles = "".join(f'<xf numFmtId="{number}"/>' for number in (0, 20, 164, 165))
    files = {
        "xl/sharedStrings.xml": "<sst><si><r><t>a red</t></r><r><t>_x000D_ball</t></r><rPh><t>akai</t></rPh></si></sst>",
        "xl/styles.xml": f"<styleSheet><numFmts>{formats}</numFmts><cellXfs>{styles}</cellXfs></styleSheet>",
        "xl/worksheets/A.xml": f"<worksheet><sheetData><row>{''.join(cells)}<c t='e'><v>#N/A</v></c></row></sheetData></worksheet>",
    }
    assert read_workbook(write_xlsx(tmp_path / "a.xlsx", {"A": {}}, files), pytest.fail) == {"A": [(1, dict(enumerate(cells.values(), 1)))]}


@pytest.mark.parametrize(("cell", "warnings"), [('<c r="B1"><f>A1</f><v /></c>', 1), ('<c r="B1" t="str"><f>""</f><v></v></c>', 0)])
def test_a_formula_that_was_never_calculated_is_an_empty_cell_with_a_warning(cell, warnings, tmp_path):
    files = {"xl/worksheets/A.xml": f'<worksheet><sheetData><row><c r="A1"><v>7</v></c>{cell}</row></sheetData></worksheet>'}
    said = []
    assert read_workbook(write_xlsx(tmp_path / "a.xlsx", {"A": {}}, files), said.append) == {"A": [(1, {1: "7"})]}
    assert sum("formulas without values" in each for each in said) == warnings


def test_a_broken_library_is_not_blamed_on_the_workbook(tmp_path, monkeypatch):
    (tmp_path / "python_calamine.py").write_text("")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with pytest.raises(DecoderError, match="ImportError"):
        read_workbook(write_xlsb(tmp_path / "a.xlsb", {"Shots": SHOTS}), pytest.fail)


def test_a_prompt_that_may_be_a_comment_fails_its_row(tmp_path):
    (row,) = read_rows(write_xlsx(tmp_path / "a.xlsx", {"Shots": {(0, 0): "prompt", (1, 0): "# 1 fan"}}), VideoSettings())
    assert "comment" in row.error


@pytest.mark.parametrize("error", ["#SPILL!", "#CALC!", "#REF!", "#VALUE!", "#DIV/0!"])
def test_a_formulas_error_is_refused_and_named_with_its_cell(error, tmp_path):
    sheet = f'<worksheet><sheetData><row r="7"><c r="B7" t="e"><f>A1:A2</f><v>{error}</v></c></row></sheetData></worksheet>'
    with pytest.raises(InvalidRequestError, match=f"cell B7 has the formula error {error}; correct or clear"):
        rows_of(write_xlsx(tmp_path / "a.xlsx", {"Shots": SHOTS}, {"xl/worksheets/Shots.xml": sheet}))


@pytest.mark.parametrize("is_formula", [True, False])
@pytest.mark.parametrize("kind", WRITERS)
def test_a_row_whose_image_is_an_error_does_not_become_a_video_without_it(kind, is_formula, tmp_path):
    cells = SHOTS | {(2, 27): "Image", (4, 27): Failed("#REF!", 0x17, is_formula)}
    with pytest.raises(InvalidRequestError, match="sheet 'Shots': cell AB5 has the formula error #REF!"):
        rows_of(WRITERS[kind](tmp_path / f"a.{kind}", {"Shots": cells}))


@pytest.mark.parametrize("kind", WRITERS)
def test_a_missing_value_and_an_error_in_a_hidden_sheet_change_nothing(kind, tmp_path):
    sheets = {"Hidden": {(0, 0): Failed("#REF!", 0x17)}, "Shots": SHOTS | {(2, 4): "Seed", (4, 4): Failed("#N/A", 0x2A)}}
    assert rows_of(WRITERS[kind](tmp_path / f"a.{kind}", sheets)) == [ROW]


AS_ZERO = 'office:value-type="float" office:value="0"'
AS_EMPTY = 'office:value-type="string" office:string-value=""'


def ods_with_formula(path, value, text):
    cell = f'<table:table-cell table:formula="of:=[.B1]" {value}><text:p>{text}</text:p></table:table-cell>'
    return write_ods(path, {"A": f"<table:table-row>{cell}</table:table-row>"})


@pytest.mark.parametrize(("value", "error"), [(AS_EMPTY, "#REF!"), (AS_EMPTY, "Err:502"), (AS_ZERO, "#BEZUG!"), (AS_ZERO, "#N/A")])
def test_an_ods_error_without_libreoffices_mark_is_not_read_as_empty_or_zero(value, error, tmp_path):
    with pytest.raises(InvalidRequestError, match=f"formula error {error}"):
        read_workbook(ods_with_formula(tmp_path / "a.ods", value, error), pytest.fail)


@pytest.mark.parametrize(("value", "text", "rows"), [(AS_EMPTY, "#N/A", []), (AS_ZERO, "0", [(1, {1: "0"})])])
def test_an_ods_formula_may_give_zero_or_a_missing_value(value, text, rows, tmp_path):
    assert read_workbook(ods_with_formula(tmp_path / "a.ods", value, text), pytest.fail) == {"A": rows}
