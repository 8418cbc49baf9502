"""Forms as clients and browsers send them: nested values in bracketed names, files with and without a name."""

import pytest

from aiprod_components.errors import InvalidRequestError
from deployments.service.parsing.body import Body, parse_form
from tests.support.deployments.api.asking import received


def parts(*written: tuple[str, bytes]) -> Body:
    """Read a multipart body of parts, each with its headers after `form-data; ` and its content."""
    body = b"".join(b"--X\r\nContent-Disposition: form-data; " + head.encode() + b"\r\n\r\n" + data + b"\r\n" for head, data in written)
    return received(body + b"--X--\r\n", content_type="multipart/form-data; boundary=X")


@pytest.mark.parametrize("kind", ["image/png", "Video/MP4", "audio/wav", "application/octet-stream"])
def test_a_part_without_a_file_name_is_a_file_if_its_type_says_so(kind: str) -> None:
    assert parts((f'name="it"\r\nContent-Type: {kind}', b"\x89PNG\0")).files == {"it": b"\x89PNG\0"}
    assert parts(('name="it"\r\nContent-Type: text/plain', b"a ball")).fields == {"it": "a ball"}


def test_a_browser_s_file_field_without_a_choice_is_not_there() -> None:
    sent = parts(('name="input_reference"; filename=""\r\nContent-Type: application/octet-stream', b""), ('name="prompt"', b"a ball"))
    assert sent == Body({"prompt": "a ball"})


def test_a_quotation_mark_in_a_name_is_read_as_one() -> None:
    assert parts(('name="the %22best%22 one"; filename="a.png"', b"x")).files == {'the "best" one': b"x"}


@pytest.mark.parametrize(
    ("names", "fields"),
    [
        ("a[b][] a[b][] a[c][d] e[] f[id]", {"a": {"b": ["1", "2"], "c": {"d": "3"}}, "e": ["4"], "f": {"id": "5"}}),
        # A new object begins where a field comes again.
        ("k[][a] k[][b] k[][a] k[][a] k[][b]", {"k": [{"a": "1", "b": "2"}, {"a": "3"}, {"a": "4", "b": "5"}]}),
        # As OpenAI's client sends them: all of a field together.
        ("k[][a] k[][a] k[][b] k[][b]", {"k": [{"a": "1", "b": "3"}, {"a": "2", "b": "4"}]}),
        ("k[][at][x] k[][a] k[][at][x] k[][a]", {"k": [{"at": {"x": "1"}, "a": "2"}, {"at": {"x": "3"}, "a": "4"}]}),
    ],
)
def test_brackets_stand_for_lists_and_objects(names: str, fields: dict[str, object]) -> None:
    assert parse_form([(name, str(value)) for value, name in enumerate(names.split(), 1)]).fields == fields


def test_groups_that_cannot_be_told_apart_are_refused_with_the_way_out() -> None:
    with pytest.raises(InvalidRequestError, match="send the list as JSON text") as refused:
        parse_form([("loras[][name]", "a"), ("loras[][name]", "b"), ("loras[][scale]", "2")])
    assert refused.value.field == "loras"


@pytest.mark.parametrize(
    "items",
    [
        [("a[b]", "1"), ("a[b]", "2")],
        [("a", "1"), ("a[b]", "2")],
        [("a[b]", "1"), ("a", "2")],
        [("a[]", "1"), ("a[b]", "2")],
        [("a[][b]", "1"), ("a[c]", "2")],
        [("a", "1"), ("a[][b]", "2")],
        [("a[b][c]", "1"), ("a[b]", "2")],
        [("a", b"file"), ("a[b]", "2")],
        [("a", b"file"), ("a", b"file")],
        [("a", "1"), ("a", b"file")],
    ],
)
def test_what_is_given_twice_is_refused(items: list[tuple[str, str | bytes]]) -> None:
    with pytest.raises(InvalidRequestError, match="given twice") as refused:
        parse_form(items)
    assert refused.value.field == "a"


@pytest.mark.parametrize("name", ["a[", "a]", "[a]", "a[b", "a[b]c", "a[[b]]", "a[b][c][d][e][f]", "a" * 10_000 + "["])
def test_names_that_are_no_path_are_plain_names(name: str) -> None:
    assert parse_form([(name, "1")]).fields == {name: "1"}
