"""Every block of the manual runs in some test, or says why not; docs/internals/developing.md has the markers."""

import re

import pytest

from tests.manual import NOWHERE, blocks_by_place
from tests.support.docs.pages import BLOCKS, MARKER, ROOT, blocks, is_excerpt, read_blocks, shell_lines


def test_every_block_runs_or_has_a_reason():
    assert list(map(str, blocks_by_place()[NOWHERE])) == []


def test_no_block_hides_in_another_language():
    # test_configs.py checks yaml and json, and playground/test_behind_nginx.py nginx and html, and plugins/test_manual.py toml.
    known = {"sh", "python", "text", "yaml", "json", "nginx", "html", "toml"}
    assert {block.language for block in BLOCKS} <= known
    command = re.compile(r"^(\$ )?(aiprod|make|python) ", re.MULTILINE)
    assert [str(block) for block in blocks("text") if command.search(block.code)] == []


def test_every_text_is_a_compared_output_or_says_what_it_is():
    assert [str(block) for block in blocks("text") if not block.marked("content")] == []


def test_markers_are_understood_and_skip_only_some_commands_of_their_block():
    for block in BLOCKS:
        assert not block.marker or MARKER.fullmatch(block.marker), block
        lines = shell_lines(block.code)
        assert all(any(line.startswith(start) for line in lines) for start in block.skipped), block
        assert not all(line.startswith(block.skipped) for line in lines), block


@pytest.mark.parametrize("block", [block for block in BLOCKS if block.marked("test")], ids=str)
def test_the_test_that_a_marker_names_exists_and_reads_a_page_with_that_block(block):
    file, name = block.marked("test").split("::")
    source = (ROOT / file).read_text(encoding="utf-8")
    assert f"\ndef {name}(" in source
    assert any(f'{each.page}.md"' in source for each in BLOCKS if each.code == block.code)


@pytest.mark.parametrize(
    ("shown", "is_right"),
    [
        ("a  1\nb 2\nc 3", True),
        ("a 1\n …\nc 3", True),
        ("…\nc 3", True),
        ("a …\nb 2\n…", True),
        ("a …\nc 3", False),
        ("a 1\nc 3", False),
        ("a 1\nb 2", False),
        ("…\nc 4", False),
    ],
)
def test_an_excerpt_has_the_printed_figures_and_shows_what_it_omits(shown, is_right):
    assert is_excerpt(shown, "a 1\nb 2\n\nc 3\n") == is_right


@pytest.mark.parametrize(
    ("page", "complaint"),
    [
        ("```sh\nfalse | cat\ntrue\n```", "exit code 1"),
        ("```python\nraise KeyError\n```", "KeyError"),
        ("<!-- exits with 2 -->\n```sh\ntrue\n```", "exit code 0"),
        ("```sh\necho 32.80\n```\n\n```text\n25.20\n```", "32.80"),
        ("```sh\ntrue -o ball.mp4\n```", "ball.mp4"),
        ("```sh\naiprod serve --colour red\n```", "--colour"),
    ],
)
def test_a_wrong_block_fails(page, complaint, reader):
    reader.blocks = read_blocks("wrong", page)
    with pytest.raises(AssertionError, match=complaint):
        reader.type_all()


def test_a_reader_has_none_of_the_tests_settings(reader):
    names = re.findall(r"^(?:OMP|GOMP|RAY|AIPROD|PYTEST)\w*", reader.run("env"), re.MULTILINE)
    assert names == ["AIPROD_SERVER"]
