"""Jobs whose results are files of 50 bytes, in a real database and store."""

from dataclasses import replace

import pytest

from deployments.config.settings import ApiArgs
from deployments.dispatcher.job_planner import plan_job
from deployments.jobs.records import Claim
from deployments.messages.weights import WeightFingerprints
from deployments.results.erasure import Eraser
from deployments.results.index import CachedResult, ResultIndex
from deployments.storage.artifacts import file_key, step_key, video_prefix
from deployments.storage.stores import open_storage
from tests.support.deployments.stages_here import FAMILY, new_job

BYTES = 50


class Jobs:
    """Takes jobs through their attempts by hand. Each is known by its JobResults."""

    def __init__(self, args):
        self.args = args
        self.storage = open_storage(args)
        self.index = ResultIndex(self.storage.database)
        self.eraser = Eraser(self.storage)
        self._count = 0

    def create(self, *, tenant="a", shown=(), **fields):
        self._count += 1
        new = replace(new_job(self._count, **fields), tenant=tenant, shown=dict(shown))
        self.storage.jobs.create(new)
        if new.source:
            self.index.inherit(new.id, source=new.source)

    def claim(self, weights="old"):
        job = self.storage.jobs.claim("tester", 60, ["miniature"])
        results = plan_job(job, args=self.args, families={"miniature": FAMILY}, storage=self.storage).results(
            WeightFingerprints(weights), args=self.args, storage=self.storage
        )
        results.found = results.find(is_repeated=job.attempt > 1)
        return results

    def begin(self, weights="old", **fields):
        self.create(**fields)
        return self.claim(weights)

    def again(self, results, weights="old"):
        self.storage.jobs.release(Claim.of(results.job))
        return self.claim(weights)

    def compute(self, results):
        for step in results.plan.steps:
            if step.name != results.plan.output and not step.is_side_effect:
                key = results.keys[step.name]
                self.storage.artifacts.put(step_key(*key), bytes(BYTES), is_lasting=False)
                self.index.record({key: CachedResult(step_key(*key), BYTES, {})})
            if paused := results.for_draft(step).paused:
                self.storage.artifacts.put(paused, b"state", is_lasting=False)
        return results

    def finish(self, results, retention=3600):
        prefix = video_prefix(results.job.id, results.job.attempt)
        self.storage.artifacts.put(file_key(prefix, "video"), b"mp4", is_lasting=False)
        self.index.record({results.keys["video"]: CachedResult(prefix, 0, {})})
        assert self.storage.jobs.finish(Claim.of(results.job), {}, [], retention)
        return results

    def make(self, retention=3600, **fields):
        return self.finish(self.compute(self.begin(**fields)), retention)

    def delete(self, results):
        self.eraser.erase([results.job.id])

    def stored(self, results):
        """Return the steps of a job whose results are in the store."""
        return {name for name, key in results.keys.items() if self.storage.artifacts.stat(step_key(*key))}

    @property
    def files(self):
        return [key for folder in ("steps", "videos") for key in self.storage.artifacts.keys_under(folder)]


@pytest.fixture
def jobs(database, tmp_path):
    url = database.engine.url.render_as_string(hide_password=False)
    jobs = Jobs(ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path), database=url, retention_hours=24))
    yield jobs
    jobs.storage.database.close()
