"""A table gives the same records in every ordinary dress, and a fault costs one of them."""

import csv
import io
import json

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.tables import read_table

COLUMNS = (("video", "file"), ("caption", "text"))
ROWS = [{"video": "a.mp4", "caption": "a café, at night"}, {"video": "#2.mp4", "caption": "it’s red"}]
CSV = 'video,caption\na.mp4,"a café, at night"\n#2.mp4,it’s red\n'
LINES = "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in ROWS)
DRESSES = {
    "pandas' index": ',video,caption\n0,a.mp4,"a café, at night"\n1,#2.mp4,it’s red\n',
    "R's index": '"","video","caption"\n"1","a.mp4","a café, at night"\n"2","#2.mp4","it’s red"\n',
    "R's index without a name": '"video"\t"caption"\n"1"\t"a.mp4"\t"a café, at night"\n"2"\t"#2.mp4"\t"it’s red"\n',
    "a title": f"My clips,\n,\n{CSV}",
    "a title that is a column's name": f"Video\n{CSV}",
    "details of an export": f"File,clips.csv\nExported;today\n\n{CSV}",
    "names of groups": f"source,words\n{CSV}",
    "sep=": "sep=;\nvideo;caption\na.mp4;a café, at night\n#2.mp4;it’s red\n",
    "comments": '# video, caption, and "more\n// it"s mine\n' + CSV,
    "a fence": f"```csv\n{CSV}```\n",
    "Markdown": "| video | caption |\n|---|:--|\n| a.mp4 | a café, at night |\n| #2.mp4 | it’s red |\n",
    "two files joined": CSV.replace("\n#2", "\nvideo,caption\n#2"),
    "empty columns and rows": 'video,caption,\na.mp4,"a café, at night" ,,\n,,\n#2.mp4,it’s red\n',
    "JSON lines with comments": f"// mine\n```json\n{LINES}```\n",
    "JSON lines with commas": LINES.replace("}\n", "},\n"),
    "a list with a comma too many": "[\n" + LINES.replace("}\n", "},\n") + "]",
    "objects one after the other": "\n".join(json.dumps(row, indent=2) for row in ROWS),
    "a list in an object": json.dumps({"version": 1, "data": ROWS}),
    "keys and texts": json.dumps({row["video"]: row["caption"] for row in ROWS}),
    "keys and objects": json.dumps({row["video"]: {"caption": row["caption"]} for row in ROWS}),
    "pandas' columns": json.dumps({name: {number: row[name] for number, row in enumerate(ROWS)} for name in ROWS[0]}),
    "pandas' index of objects": json.dumps(dict(enumerate(ROWS))),
    "columns as lists": json.dumps({name: [row[name] for row in ROWS] for name in ROWS[0]}),
}
QUICKLY = settings(max_examples=150, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])


def read_records(path, **options):
    """Return the lines and fields of a table that has no faulty row."""
    records = read_table(path, **options).records
    assert not any(record.error for record in records)
    return [(record.line, record.fields) for record in records]


@pytest.mark.parametrize("dress", DRESSES)
def test_a_table_is_read_in_every_dress_and_encoding(dress, tmp_path):
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-32", "cp1252"):
        (tmp_path / "table").write_bytes(DRESSES[dress].replace("\n", "\r\n").encode(encoding))
        assert [fields for _, fields in read_records(tmp_path / "table", columns=COLUMNS, encoding="cp1252")] == ROWS, encoding


def test_a_faulty_first_row_does_not_let_another_split_be_trained(tmp_path):
    (tmp_path / "table").write_text(json.dumps({"train": [None, ROWS[0]], "test": [ROWS[1]]}))
    assert [record.fields for record in read_table(tmp_path / "table", columns=COLUMNS).records] == [{}, ROWS[0]]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('{"a.mp4": "a cat", "a.mp4": "a dog"}', "the key 'a.mp4' twice"),
        ('{"video": "a.mp4", "caption": "a cat", "caption": "a dog"}', "the key 'caption' twice"),
        ("video\na.mp4\nvideo,caption\nb.mp4,a dog\n", "lines 1 and 3 both name columns"),
        ("file\na.mp4\nfile,text\nb.mp4,a dog\n", "lines 1 and 3 both name columns"),
        ("a.mp4,a cat\nvideo,caption\nb.mp4,a dog\n", "line 1 looks like a row, but the header is line 2"),
        ('[\n{"video": "a.mp4"},\n{"video": b.mp4}\n]', "line 3 is not JSON"),
        ('[\n{"video": "a.mp4"},\n', "line 3 is not JSON"),
    ],
)
def test_a_table_that_would_lose_a_row_or_a_value_is_refused(text, said, tmp_path):
    (tmp_path / "table").write_text(text)
    with pytest.raises(InvalidRequestError, match=said):
        read_table(tmp_path / "table", columns=COLUMNS)


@pytest.mark.parametrize(
    ("text", "note"),
    [
        (CSV, ""),
        (f"My clips\n{CSV}", "has lines above its header, which are skipped as a title: 'My clips'"),
        (json.dumps({"fps": 8, "train": ROWS, "test": ROWS}), "has keys beside its rows, which are not read: 'fps', 'test'"),
        (json.dumps({"video": ["a.mp4"], "caption": "a cat"}), "has keys beside its rows, which are not read: 'caption'"),
    ],
)
def test_what_a_file_has_beside_its_rows_is_named(text, note, tmp_path):
    (tmp_path / "table").write_text(text, encoding="utf-8")
    assert read_table(tmp_path / "table", columns=COLUMNS).note == note


@pytest.mark.parametrize(
    ("bad", "fault"),
    [
        (b"b.mp4,a ball, red", "has 3 fields, and 2"),
        (b'b.mp4,"a ball', "has a quotation mark"),
        (b'{"video": "b.mp4", "caption":', "is not JSON"),
        (b'{"video": "b.mp4", "caption": "a ball', "is not JSON"),
        (b"{'video': 'b.mp4'}", "is not JSON"),
        (b'{"video": ' + b"[" * 100_000, "has a value that is too long or too deep"),
    ],
    ids=range(6),
)
def test_a_bad_row_is_named_by_its_line_and_costs_no_other(bad, fault, tmp_path):
    *above, last = (LINES if bad.startswith(b"{") else CSV.replace("it’s red", '"it’s red"')).encode().splitlines()
    (tmp_path / "table").write_bytes(b"\n".join([*above, bad, last]))
    first, faulty, second = read_table(tmp_path / "table", columns=COLUMNS).records
    assert [first.fields, second.fields] == ROWS and (faulty.line, faulty.error[: len(fault)]) == (len(above) + 1, fault)


@pytest.mark.parametrize("bad", ['{"video": False}', '{"video": ', '{"video": [', '{"video": "a'])
def test_many_bad_lines_of_json_are_each_named(bad, tmp_path):
    (tmp_path / "table").write_text(f"{bad}\n" * 300 + LINES, encoding="utf-8")
    *faulty, first, second = read_table(tmp_path / "table", columns=COLUMNS).records
    assert [record.line for record in faulty if record.error] == list(range(1, 301))
    assert [first.fields, second.fields] == ROWS


def test_a_row_that_has_a_columns_name_as_a_cell_does_not_name_the_columns(tmp_path):
    (tmp_path / "table").write_text(",file,kind\n0,a.mp4,video\n")
    assert read_records(tmp_path / "table", columns=COLUMNS) == [(2, {"file": "a.mp4", "kind": "video"})]


def test_without_known_columns_the_first_line_names_them(tmp_path):
    (tmp_path / "table").write_text("# mine\nsep=;\nprompt;seed\na ball, red;7\n")
    assert read_records(tmp_path / "table") == [(4, {"prompt": "a ball, red", "seed": "7"})]


@QUICKLY
@given(captions=st.lists(st.text('ab,;|\t"\n#/`{[é球 '), min_size=1, max_size=4), separator=st.sampled_from(",;\t|"))
def test_what_the_csv_module_writes_is_read_back(captions, separator, tmp_path):
    written = io.StringIO()
    csv.writer(written, delimiter=separator).writerows([("video", "caption"), *(("a.mp4", caption) for caption in captions)])
    (tmp_path / "table").write_bytes(written.getvalue().encode())
    read = read_records(tmp_path / "table", columns=COLUMNS)
    assert [fields.get("caption", "") for _, fields in read] == [caption.strip() for caption in captions]


PIECES = [
    b"video",
    b"caption",
    b'"video":',
    b'"a"',
    b"1",
    b"null",
    b"\xe9",
    b"\0",
    b"\n",
    b"# ",
    *(bytes([sign]) for sign in b'{}[]",;:\\'),
]


@QUICKLY
@given(pieces=st.lists(st.sampled_from(PIECES), max_size=20), columns=st.sampled_from([(), COLUMNS]))
def test_any_file_gives_records_or_a_refusal(pieces, columns, tmp_path):
    (tmp_path / "table").write_bytes(b"".join(pieces))
    try:
        records = read_table(tmp_path / "table", columns=columns).records
    except InvalidRequestError:
        return
    assert all(isinstance(record.fields, dict) and record.line > 0 for record in records)


@pytest.mark.parametrize("row", ["# 1 fan,7", "# 1 fan", '// a 5" nail,7'])
def test_a_row_that_may_be_a_comment_is_not_skipped_silently(row, tmp_path):
    (tmp_path / "table").write_text(f'prompt,seed\n{row}\n"# 2 fan",8\n')
    unclear, quoted = read_table(tmp_path / "table", columns=[("prompt",)]).records
    assert unclear.line == 2 and "comment" in unclear.error and "quotes" in unclear.error
    assert (quoted.fields, quoted.error) == ({"prompt": "# 2 fan", "seed": "8"}, "")


def test_a_comment_that_leaves_the_needed_column_empty_is_skipped(tmp_path):
    (tmp_path / "table").write_text("id,prompt\n# summer\n1,a ball\n")
    assert read_records(tmp_path / "table", columns=[("prompt",)]) == [(3, {"id": "1", "prompt": "a ball"})]
