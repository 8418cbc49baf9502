"""An unreadable file is not taken for a missing one."""

import errno

import pytest

from aiprod_components.files.presence import exists, is_dir, is_file, list_matches, walk_files


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "loras").mkdir()
    for name in ("a.json", ".hidden.json", "b[1].json", "loras/c.json"):
        (tmp_path / name).touch()
    (tmp_path / "broken").symlink_to("gone")
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "linked").symlink_to("loras")
    return tmp_path


@pytest.mark.parametrize("name", ["a.json", "loras", "linked", "gone", "broken", "loop", "a.json/below", "zero\0"])
def test_a_readable_path_gets_the_answers_of_pathlib(folder, name):
    path = folder / name
    assert (exists(path), is_file(path), is_dir(path)) == (path.exists(), path.is_file(), path.is_dir())


@pytest.mark.parametrize("pattern", ["*", "*.json", "a.json", "b[[]1].json", "loras/*", "*/c.json", "gone/*", "a.json/*"])
def test_a_pattern_matches_what_pathlib_matches(folder, pattern):
    assert sorted(list_matches(folder, pattern)) == sorted(folder.glob(pattern))


def test_a_walk_yields_the_files_that_pathlib_finds(folder):
    assert sorted(walk_files(folder)) == sorted(path for path in folder.rglob("*") if path.is_file())


@pytest.mark.parametrize("ask", [exists, is_file, is_dir, lambda path: list_matches(path, "*"), lambda path: list(walk_files(path))])
def test_a_path_that_the_system_cannot_look_up_raises_its_error(tmp_path, ask):
    with pytest.raises(OSError, check=lambda error: error.errno == errno.ENAMETOOLONG):
        ask(tmp_path / ("x" * 5000))
