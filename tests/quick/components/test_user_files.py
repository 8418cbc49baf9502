"""A user's files are written whole, and never over what somebody else wrote."""

import os
import stat
from contextlib import suppress
from pathlib import Path

import pytest

from aiprod_client import files as client_files
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files import user_files


@pytest.fixture(params=[user_files.writing, client_files.writing], ids=["commands", "client"])
def writing(request):
    return request.param


def write(writing, path, content):
    with writing(path) as file:
        file.write(content)


def test_a_write_that_fails_leaves_the_old_file_and_nothing_else(writing, tmp_path):
    (file := tmp_path / "a.mp4").write_bytes(b"old")
    with suppress(KeyboardInterrupt), writing(file) as stream:
        stream.write(b"half")
        raise KeyboardInterrupt
    assert (file.read_bytes(), list(tmp_path.iterdir())) == (b"old", [file])


def test_content_is_on_the_disk_before_its_name_and_the_name_afterwards(writing, tmp_path, monkeypatch):
    file, synced = tmp_path / "a.mp4", []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append((stat.S_ISDIR(os.fstat(descriptor).st_mode), file.exists())))
    write(writing, file, b"new")
    assert synced == [(False, False), (True, True)]


def test_a_link_and_a_mode_outlast_a_write(writing, tmp_path):
    (file := tmp_path / ("a" * 250)).write_bytes(b"old")
    file.chmod(0o640)
    (link := tmp_path / "link").symlink_to(file)
    write(writing, link, b"new")
    assert (link.is_symlink(), file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) == (True, b"new", 0o640)


@pytest.mark.parametrize("exists", [False, True])
def test_a_private_file_is_read_by_its_owner_alone(tmp_path, exists):
    if exists:
        (tmp_path / "key").write_text("old")
    user_files.write_file(tmp_path / "key", "secret", private=True)
    assert stat.S_IMODE((tmp_path / "key").stat().st_mode) == 0o600


def test_a_named_pipe_gets_the_bytes_and_stays(writing, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    user_files.check_output(pipe)
    write(writing, pipe, b"video")
    assert (os.read(reader, 9), pipe.is_fifo()) == (b"video", True)
    os.close(reader)


def test_a_file_behind_a_descriptor_keeps_what_the_shell_has_written(writing, tmp_path):
    with (tmp_path / "log").open("ab", buffering=0) as log:
        log.write(b"before ")
        write(writing, Path(f"/dev/fd/{log.fileno()}"), b"new")
    assert (tmp_path / "log").read_bytes() == b"before new"


def test_a_folder_is_replaced_whole(tmp_path):
    (folder := tmp_path / "weights").mkdir()
    (folder / "old").touch()
    with user_files.replacing(folder) as partial:
        partial.mkdir()
        (partial / "new").touch()
    assert sorted(tmp_path.rglob("*")) == [folder, folder / "new"]


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_an_input_is_refused_as_output_by_any_of_its_names(tmp_path, link):
    (tmp_path / "a.png").touch()
    link(tmp_path / "a.png", tmp_path / "b.png")
    with pytest.raises(InvalidRequestError, match="is an input"):
        user_files.check_output(tmp_path / "b.png", inputs=[None, tmp_path / "a.png"])


@pytest.mark.parametrize("name", ["mine.yaml", "README.md"])
@pytest.mark.parametrize("edit", [lambda text: text.replace("two", "three"), lambda text: text + "more\n", lambda text: "mine"])
def test_an_editable_text_is_replaced_until_somebody_edits_it(tmp_path, name, edit):
    user_files.write_editable(file := tmp_path / name, "a: one\n")
    file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))  # as git may check it out
    user_files.write_editable(file, "a: two\n")
    file.write_text(edited := edit(file.read_text()))
    with pytest.raises(InvalidRequestError, match="has been edited"):
        user_files.write_editable(file, "a: four\n")
    assert file.read_text() == edited


def test_a_name_that_we_choose_is_one_that_is_free(tmp_path):
    (tmp_path / "demo.mp4").write_bytes(b"mine")
    (tmp_path / "demo-2.mp4").symlink_to(tmp_path / "nowhere")
    assert user_files.write_new(tmp_path / "demo.mp4", b"new") == tmp_path / "demo-3.mp4"
    assert (tmp_path / "demo.mp4").read_bytes() == b"mine"


def test_a_folder_with_one_of_our_names_needs_our_mark(tmp_path):
    (tmp_path / "cache").mkdir()
    user_files.check_folder(tmp_path, names=["samples"], marks=["run.lock"])
    with pytest.raises(InvalidRequestError, match="cache was not written by this command"):
        user_files.check_folder(tmp_path, names=["cache"], marks=["run.lock"])
    (tmp_path / "run.lock").touch()
    user_files.check_folder(tmp_path, names=["cache"], marks=["run.lock"])
