"""A dispatcher holds a bounded number of uploaded bytes."""

import asyncio

from aiprod_components.values import InputImage
from deployments.config.settings import ApiArgs
from deployments.dispatcher import dispatcher as module
from deployments.dispatcher import job_worker, retry_rules
from deployments.jobs.records import COMPLETED
from deployments.service.upload_budget import UploadBudget
from deployments.storage.artifacts import upload_key
from tests.support.bodies import picture
from tests.support.deployments.stages_here import Stages, ended, new_job, working


def test_a_job_whose_uploads_have_no_room_waits_and_loses_no_try(tmp_path, monkeypatch):
    photo = InputImage(picture())
    job = new_job(1, image={"picture": photo})
    room = UploadBudget(2 * len(photo.data), small_bytes=0)
    monkeypatch.setattr(job_worker, "UploadBudget", lambda *_, **__: room)
    monkeypatch.setattr(module, "POLL_SECONDS", 0.05)
    monkeypatch.setattr(retry_rules, "WAIT_SECONDS", 0.05)
    monkeypatch.setattr(retry_rules, "requested_pause", lambda error: 0)
    args = ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path)})
    stages = Stages()

    async def run():
        async with working(args, stages, monkeypatch, max_attempts=1) as dispatcher, asyncio.timeout(60):
            storage = dispatcher.storage
            with room.hold(job.tenant) as count:
                count(1)
                storage.artifacts.put(upload_key(job.id, photo.digest), photo.data)
                storage.jobs.create(job)
                while storage.jobs.get(job.id).attempt < 2:
                    await asyncio.sleep(0.02)
                assert not stages.runs
            return await ended(dispatcher, job.id)

    assert asyncio.run(run()).status == COMPLETED
