"""Load the request of a job that a dispatcher has claimed, and turn the request into a plan."""

from collections.abc import Mapping

from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.features.streams import with_stream_parts
from deployments.config.settings import ApiArgs
from deployments.jobs.records import Job
from deployments.messages.weights import Weights
from deployments.results.job_results import JobResults
from deployments.results.seen import source_chunks
from deployments.service.job_plans import add_moderation_steps, load_job_request
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.stores import Storage


def plan_job(
    job: Job, weights: Weights, *, args: ApiArgs, families: Mapping[str, Family], storage: Storage, count: ChargeBytes | None = None
) -> JobResults:
    """Plan a claimed job, and compute the cache keys of its steps. The returned object holds the plan and these keys.

    `weights` has the current fingerprints of the model's weights, which go into the cache keys.
    `count` is called with a number of bytes as the job's uploads are loaded, so that the caller can limit their memory.
    Raises InvalidRequestError if the job's family can no longer serve the request.
    """
    family = families[job.family]
    request = load_job_request(job, family=family, storage=storage, charge=count)
    plan = plan_video(request, family=family, families=families)
    # A streamed video is delivered in parts while it is being made. It needs extra steps that encode those parts.
    unmoderated_plan = with_stream_parts(plan) if job.is_streamed else plan
    plan = add_moderation_steps(unmoderated_plan, request, args=args)
    # A job may extend an earlier video. Its plan then includes the steps that produce that video's frames and audio.
    earlier_video_steps = source_chunks(plan, request, family) if job.extended_from else ()
    return JobResults(job, plan, weights, args=args, storage=storage, source_chunks=earlier_video_steps)
