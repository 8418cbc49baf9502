"""Help to plan a job: add moderation steps to its plan, and load its stored request."""

from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.moderation import with_moderation_checks
from aiprod_components.pipelines.request.storage import load_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan
from deployments.config.settings import ApiArgs
from deployments.jobs.records import Job
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.artifacts import upload_key
from deployments.storage.stores import Storage


def add_moderation_steps(plan: Plan, request: VideoRequest, *, args: ApiArgs) -> Plan:
    """Return the plan with the moderation steps that the config asks for, if any."""
    if args.moderation is None:
        return plan
    return with_moderation_checks(plan, request, of_text=args.moderation.text is not None, of_images=args.checks_frames)


def load_job_request(job: Job, *, family: Family, storage: Storage, charge: ChargeBytes | None = None) -> VideoRequest:
    """Rebuild a job's request from its row in the database and its stored uploads.

    `charge` is called with the size of each upload before the upload is read. `charge` raises an error if the process
    would hold too many bytes of uploads in memory (`upload_budget.py`).
    """

    def read(digest: str) -> bytes:
        return read_within_budget(upload_key(job.id, digest), storage, charge)

    return load_request(job.record, media=read, family=family)


def read_within_budget(key: str, storage: Storage, charge: ChargeBytes | None) -> bytes:
    """Pass a stored file's size to `charge`, and then read the file. Raises MissingArtifactError."""
    if charge is not None and (stat := storage.artifacts.stat(key)) is not None:
        charge(stat.size)
    return storage.artifacts.get(key)
