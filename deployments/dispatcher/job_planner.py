"""Load the request of a job that a dispatcher has claimed, and turn the request into a plan."""

from collections.abc import Mapping
from dataclasses import dataclass

from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.plan import Plan
from deployments.config.settings import ApiArgs
from deployments.jobs.records import Job
from deployments.messages.weights import WeightFingerprints
from deployments.results.job_results import JobResults
from deployments.results.seen import source_chunks
from deployments.service.job_plans import add_moderation_steps, load_job_request
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.stores import Storage


@dataclass(frozen=True)
class PlannedJob:
    """A job's plan. If the job extends a video, `source_chunks` names the steps that produce that video's frames and audio."""

    job: Job
    plan: Plan
    source_chunks: tuple[str, ...]

    def results(self, weights: WeightFingerprints, *, args: ApiArgs, storage: Storage) -> JobResults:
        """Compute the cache keys of the steps. `weights` has the current fingerprints of the models' weights, which go into the keys."""
        return JobResults(self.job, self.plan, weights, args=args, storage=storage, source_chunks=self.source_chunks)


def plan_job(job: Job, *, args: ApiArgs, families: Mapping[str, Family], storage: Storage, charge: ChargeBytes | None = None) -> PlannedJob:
    """Plan a claimed job.

    `charge` is called with a number of bytes as the job's uploads are loaded, so that the caller can limit their memory.
    Raises InvalidRequestError if the job's family can no longer serve the request.
    """
    family = families[job.family]
    request = load_job_request(job, family=family, storage=storage, charge=charge)
    plan = plan_video(request, family=family, families=families)
    # A streamed video is delivered in parts while it is being made. It needs extra steps that encode those parts.
    unmoderated_plan = with_stream_parts(plan) if job.is_streamed else plan
    plan = add_moderation_steps(unmoderated_plan, request, args=args)
    if not job.extended_from:
        return PlannedJob(job, plan, ())
    # `source_chunks` needs a plan in which the sampling steps feed the decoder, and the decoder is last. So leave out plugin stages.
    plain_plan = plan_video(request, family=family, families=families, with_plugin_stages=False) if family.plugins else plan
    return PlannedJob(job, plan, source_chunks(plain_plan, request, family))
