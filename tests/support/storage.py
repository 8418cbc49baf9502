"""A server's stores as their operator handles them: started, lost, copied and restored."""

import shutil
import sqlite3
import stat
from contextlib import closing

import yaml
from sqlalchemy import MetaData, create_engine, insert, select

from deployments.config.defaults import API_BUILDER
from deployments.results.erasure import Eraser
from testbed.servers.api import make_api
from tests.support.commands import aiprod

BODY = {"prompt": "a secret launch", "num_frames": 5}


class Site:
    """A data folder with the API's settings. Each `start` is a new server."""

    def __init__(self, folder, **settings):
        self.folder = folder
        self.settings = settings
        self.api = None

    def start(self):
        self.stop()
        self.api = make_api(self.folder, **self.settings)
        return self.api

    def stop(self):
        if self.api is not None:
            self.api.storage.database.close()

    def make_video(self, **fields):
        video = self.api.client().post("/v1/videos", json=BODY | fields).raise_for_status().json()
        self.api.finish(self.api.claim())
        return video["id"]

    def serves(self, video):
        return self.api.client().get(f"/v1/videos/{video}/content").is_success

    def has_file_of(self, video):
        return self.api.storage.artifacts.stat(f"videos/{video}/1/video") is not None

    def pass_hours(self):
        eraser = Eraser(self.api.storage)
        for _ in range(3):
            eraser.sweep(max_bytes=10**9)
            eraser.delete_orphans()

    def run(self, *words):
        """Run a command with this server's config."""
        args = {"families": [{"name": "miniature"}], "data": str(self.folder), **self.settings}
        config = self.folder.with_suffix(".yaml")
        config.write_text(yaml.safe_dump({"applications": [{"import_path": API_BUILDER, "args": args}]}))
        return aiprod(*words, "--config", config)

    def back_up(self, target):
        with closing(sqlite3.connect(self.folder / "jobs.sqlite")) as database:
            database.execute("VACUUM INTO ?", (str(target),))
        return target

    def lose_database(self):
        for file in self.folder.glob("jobs.sqlite*"):
            file.unlink()

    def restore(self, backup):
        self.stop()
        self.lose_database()
        shutil.copy(backup, self.folder / "jobs.sqlite")


def read_revision(file):
    with closing(sqlite3.connect(file)) as database:
        return database.execute("SELECT version_num FROM alembic_version").fetchone()[0]


def find_readable(folder):
    """Return the files with content that another user can read, who can reach the folder's parent."""

    def is_readable(file):
        above = (each for each in file.parents if each.is_relative_to(folder))
        return file.stat().st_mode & stat.S_IROTH and all(each.stat().st_mode & stat.S_IXOTH for each in above)

    return {str(file.relative_to(folder)) for file in folder.rglob("*") if file.is_file() and is_readable(file)}


def copy_rows(file, engine):
    """Fill the tables of a database with the rows of a SQLite file of the same revision."""
    source, tables = create_engine(f"sqlite:///{file}"), MetaData()
    tables.reflect(engine)
    with source.connect() as reading, engine.begin() as writing:
        for table in tables.sorted_tables:
            rows = [dict(row) for row in reading.execute(select(table)).mappings()]
            writing.execute(table.delete())
            if rows:
                writing.execute(insert(table), rows)
    source.dispose()
