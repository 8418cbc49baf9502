"""An operator frees a disk of the old videos that no retention covers."""

import json

from sqlalchemy import update

from deployments.jobs.tables import jobs
from tests.support.commands import refused
from tests.support.storage import BODY

DAY = 86_400


def age(site, video, *, days, **values):
    """Make a job so much older, as a server without a retention keeps it."""
    earlier = {column.name: column - days * DAY for column in (jobs.c.created_at, jobs.c.completed_at)}
    with site.api.storage.database.write() as connection:
        connection.execute(update(jobs).where(jobs.c.id == video).values(**earlier, expires_at=None, **values))
    return video


def test_only_jobs_that_ended_long_enough_ago_expire(site):
    old, recent = (age(site, site.make_video(), days=days) for days in (31, 29))
    of_open_batch = age(site, site.make_video(), days=31, deadline=jobs.c.created_at + DAY)
    waiting = age(site, site.api.client().post("/v1/videos", json=BODY).json()["id"], days=31)
    assert json.loads(site.run("storage", "expire", "--days", "30", "--dry-run", "--json").stdout) == {"jobs": 1}
    assert "--yes" in refused(site.run("storage", "expire", "--days", "30"), code=2)
    site.pass_hours()
    assert site.serves(old)
    assert site.run("storage", "expire", "--days", "30", "--yes").exit_code == 0
    site.pass_hours()
    assert {video["id"] for video in site.api.client().get("/v1/videos").json()["data"]} == {recent, of_open_batch, waiting}
    assert not site.has_file_of(old) and site.serves(recent)
