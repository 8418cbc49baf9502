"""a job's row -> its request, loaded -> its plan, ready to run with the weights that its family has now"""

from collections.abc import Mapping

from ray.serve.handle import DeploymentHandle

from aiprod_components.families.base import Family
from aiprod_components.pipelines.first_frame import plan_video
from aiprod_components.pipelines.moderation import with_checks
from aiprod_components.pipelines.storage import load_request
from aiprod_components.pipelines.streaming import with_parts
from aiprod_components.pipelines.video_request import VideoRequest
from aiprod_components.plan import Plan
from deployments.config.settings import ApiArgs
from deployments.dispatcher.job_run import JobRun
from deployments.jobs.records import Job
from deployments.messages.weights import Weights
from deployments.storage.artifacts import upload_key
from deployments.storage.stores import Storage


class Planner:
    """Plans claimed jobs."""

    def __init__(self, args: ApiArgs, families: Mapping[str, Family], storage: Storage) -> None:
        self._args, self._families, self._storage = args, families, storage

    def plan(self, job: Job, fingerprint: str, *, handles: Mapping[str, DeploymentHandle] | None = None) -> JobRun:
        """Plan a job for the weights that are pinned in its row. Raises InvalidRequestError when its family cannot make it any more."""
        family = self._families[job.family]
        request = load_job_request(job, family=family, storage=self._storage)
        plan = plan_video(request, family=family, families=self._families)
        plan = moderated(with_parts(plan) if job.shown.get("stream") else plan, request, args=self._args)
        return JobRun(job, plan, Weights.from_text(fingerprint), args=self._args, storage=self._storage, handles=handles or {})


def moderated(plan: Plan, request: VideoRequest, *, args: ApiArgs) -> Plan:
    """Return the plan with the checks that the operator has asked for."""
    if args.moderation is None:
        return plan
    return with_checks(plan, request, of_text=args.moderation.text is not None, of_pictures=args.checks_frames)


def load_job_request(job: Job, *, family: Family, storage: Storage) -> VideoRequest:
    return load_request(job.record, media=lambda digest: storage.artifacts.get(upload_key(job.id, digest)), family=family)
