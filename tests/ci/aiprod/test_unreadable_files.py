"""An I/O error stops the work: nothing is overwritten, deleted, left out or started afresh as if the file were missing."""

import errno
import os
import zipfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from sqlalchemy import make_url

from aiprod.cli.videos.batch_folder import BatchFolder
from aiprod.training.engine.checkpoints import drop_damaged, saved_step, write_checkpoint
from aiprod.training.pretrain.model_folder import link_all
from aiprod_components.errors import ConfigError
from aiprod_components.families.fingerprint import files_below, files_in
from aiprod_components.files.user_files import write_editable
from aiprod_components.lora.headers import read_sidecars
from deployments.jobs.db.sqlite_engine import make_sqlite_engine


@contextmanager
def refused_while_unreadable(path, *, calls=("stat",), error=OSError):
    """Stand in for a failing disk, since permissions do not stop root, and expect the block to report the I/O error."""

    def failing(call):
        def fail_for_path(name, *args, **kwargs):
            if isinstance(name, str | Path) and Path(name) == path:
                raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
            return call(name, *args, **kwargs)

        return fail_for_path

    with pytest.MonkeyPatch.context() as patch:
        for name in calls:
            patch.setattr(os, name, failing(getattr(os, name)))
        with pytest.raises(error, match=os.strerror(errno.EIO)):
            yield


def test_a_run_with_an_unreadable_checkpoint_does_not_start_afresh(tmp_path):
    write_checkpoint({"step": 500}, tmp_path, after_step=0)
    with refused_while_unreadable(tmp_path / "checkpoint.pt"):
        saved_step(tmp_path)


def test_a_checkpoint_is_not_deleted_for_an_error_in_reading_it(tmp_path, monkeypatch):
    def fail(archive):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    write_checkpoint({"step": 500}, tmp_path, after_step=0)
    monkeypatch.setattr(zipfile.ZipFile, "testzip", fail)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        drop_damaged(tmp_path, warn=pytest.fail)
    assert (tmp_path / "checkpoint.pt").exists()


def test_a_run_whose_folder_cannot_be_listed_does_not_start_afresh(tmp_path):
    write_checkpoint({"step": 500}, tmp_path, after_step=0)
    (tmp_path / "checkpoint.pt").rename(tmp_path / "checkpoint-000500.pt")
    with refused_while_unreadable(tmp_path, calls=("scandir", "listdir")):
        saved_step(tmp_path)


def test_a_model_keeps_the_weights_whose_source_cannot_be_listed(tmp_path):
    trained = tmp_path / "trained"
    trained.mkdir()
    (trained / "vae.safetensors").write_text("weights")
    link_all([trained], tmp_path / "model")
    with refused_while_unreadable(trained, calls=("scandir", "listdir")):
        link_all([trained], tmp_path / "model")
    assert (tmp_path / "model" / "vae.safetensors").read_text() == "weights"


def test_a_users_unreadable_file_is_not_overwritten(tmp_path):
    (card := tmp_path / "README.md").write_text("mine")
    with refused_while_unreadable(card):
        write_editable(card, "generated")
    assert card.read_text() == "mine"


@pytest.mark.parametrize(("find", "pattern"), [(files_in, "*.safetensors"), (files_below, ".safetensors")])
def test_unreadable_weights_are_not_left_out_of_a_fingerprint(tmp_path, find, pattern):
    (weights := tmp_path / "vae.safetensors").touch()
    with refused_while_unreadable(weights):
        list(find("weights", tmp_path, pattern))


def test_a_lora_is_not_read_without_its_unreadable_settings(tmp_path):
    (settings := tmp_path / "style.json").write_text('{"alpha": 8}')
    with refused_while_unreadable(settings):
        read_sidecars(tmp_path / "style.safetensors")


def test_a_batch_with_an_unreadable_journal_does_not_start_afresh(tmp_path):
    (journal := tmp_path / ".results.jsonl").touch()
    with refused_while_unreadable(journal):
        BatchFolder(tmp_path)


def test_an_unreadable_database_is_refused_instead_of_being_opened_as_a_new_one(tmp_path):
    (database := tmp_path / "jobs.db").touch()
    with refused_while_unreadable(database, error=ConfigError):
        make_sqlite_engine(make_url(f"sqlite:///{database}"), str)
