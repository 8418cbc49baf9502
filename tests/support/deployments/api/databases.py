"""Run the migrations once in a process, instead of once for each test's server."""

import tempfile
from functools import cache
from pathlib import Path

from deployments.jobs.db.database import open_database


def add_empty_database(folder: Path) -> None:
    """Put a migrated job database into a data folder that has none."""
    file = folder / "jobs.sqlite"
    if not file.exists():
        folder.mkdir(parents=True, exist_ok=True)
        file.write_bytes(_migrate())


@cache
def _migrate() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "empty"
        open_database(f"sqlite:///{file}").close()
        return file.read_bytes()
