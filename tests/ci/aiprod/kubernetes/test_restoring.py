"""The commands of docs/clusters/restoring.md carry keys and unfinished jobs to another PostgreSQL database."""

import os
import re
import subprocess

import pytest

from aiprod_components.errors import ConfigError
from deployments.config.settings import ApiArgs
from deployments.storage.stores import open_storage
from testbed.servers.postgres import find_programs
from tests.support.deployments.stages_here import new_job
from tests.support.graph import ROOT
from tests.support.storage import Site


def test_a_restored_database_knows_its_keys_and_requeues_the_job_that_was_running(
    postgres,
    tmp_path,
):
    def storage(url):
        return open_storage(
            ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path), database=url),
        )

    def run(program, url):
        (command,) = re.findall(rf"{program} --.*", (ROOT / "docs/clusters/restoring.md").read_text())
        variables = {
            "DATABASE": url.replace("+psycopg", ""),
            "PATH": f"{find_programs()}:{os.environ['PATH']}",
        }
        subprocess.run(["sh", "-c", command], env=variables, cwd=tmp_path, check=True, timeout=120)

    lost, empty = map(postgres.create_database, ("lost", "restored"))
    old = storage(lost)
    key, _ = old.keys.create("acme", "", ["read"], None)
    old.jobs.create(new_job(1))
    running = old.jobs.claim("lost", 0.0, ["miniature"])
    run("pg_dump", lost)
    old.database.close()

    run("pg_restore", empty)
    with pytest.raises(ConfigError, match="aiprod storage adopt"):
        storage(empty)
    assert Site(tmp_path, database=empty).run("storage", "adopt").exit_code == 0
    new = storage(empty)
    assert new.keys.find(key).tenant == "acme"
    assert [(job.id, job.status) for job in new.jobs.reap(5)] == [(running.id, "queued")]
    assert new.jobs.create(new_job(2))
    new.database.close()
