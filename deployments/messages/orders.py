"""Define the order that a dispatcher sends to a stage for one step of a job, and the progress reports that come back."""

import time
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any

from aiprod_components.plan import Call
from aiprod_components.values import Finding
from deployments.config.settings import ProvenanceArgs
from deployments.jobs.records import Claim, StepReceipt
from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.routing import Demand
from deployments.storage.artifacts import step_key


@dataclass(frozen=True)
class Publish:
    """Says where to store a finished video, and its provenance, which is signed into the file if a certificate is configured."""

    prefix: str
    title: str
    family: str
    pipeline: str
    provenance: ProvenanceArgs | None = None


@dataclass(frozen=True)
class ForDraft:
    """Tells a step what to store for a draft, or where to resume one.

    If `lasts` is set, its result is retained. Its sampler state is saved at the key `paused`. It resumes from the state at the key
    `begun`.
    """

    lasts: bool = False
    paused: str | None = None
    begun: str | None = None


@dataclass(frozen=True)
class ForJob:
    """Identifies the job that a step belongs to.

    `fingerprint` identifies the weights that the step was planned for. `identity` and `scope` locate its result in the store
    `artifacts`.
    `is_repeated` means that an earlier attempt may have left a sampler checkpoint.
    `dispatcher` is the replica that gets the progress reports. `carries` names the inputs whose unsent reports this step forwards.
    """

    claim: Claim
    artifacts: str
    fingerprint: str
    identity: str
    scope: str
    publish: Publish | None = None
    family: str = ""
    traceparent: str | None = None
    priority: JobPriority = field(default_factory=JobPriority)
    is_repeated: bool = False
    is_watched: bool = False
    dispatcher: str = ""
    carries: tuple[str, ...] = ()
    draft: ForDraft = ForDraft()
    retried_at: float | None = None  # by an operator
    seconds: float = 0.0  # since this attempt began
    other_cost: float = 0.0  # estimated work of the job's other unfinished steps
    is_suspect: bool = False  # the job has lost a worker, so it gets each replica to itself
    created_at: float = 0.0  # when the job was created, by the database's clock
    due_at: float | None = None  # by the request's `deadline_seconds`

    @property
    def location(self) -> str:
        return step_key(self.scope, self.identity)


@dataclass(frozen=True)
class Order:
    """One call to a stage. Without a job, its result is not cached and nothing is reported.

    `family` tells a process with several families which one a call without a job means. The router chooses a replica by its `demand`.
    """

    step: str
    call: Call[Any]
    job: ForJob | None = None
    sent_at: float = field(default_factory=time.time)
    family: str | None = None
    demand: Demand = field(default_factory=Demand)


@dataclass(frozen=True)
class CachedStep:
    """Points to an input that was computed earlier and is in the artifact store."""

    location: str


@dataclass(frozen=True)
class Published:
    """Lists a finished video's files under its prefix (media type and bytes, by name), its findings, and its draft's score."""

    prefix: str
    files: dict[str, tuple[str, int]]
    frames_digest: str
    findings: tuple[Finding, ...] | None = None
    quality: float | None = None


@dataclass(frozen=True)
class Report:
    """What a stage says of a job's step: `done` of `total` are behind it (0 of 0: it has begun), and `previews` were written so far.

    `worked` are the seconds for which it has held its device so far.
    With a receipt the step has ended: `batches` says of each sampler step how many requests took it together, and it left `kept_bytes` in
    the artifact store (0: its result could not be stored) or the files that were `published`.
    """

    job: ForJob
    step: str
    stage: str
    done: int = 0
    total: int = 0
    previews: int = 0
    receipt: StepReceipt | None = None
    batches: tuple[int, ...] = ()
    kept_bytes: int = 0
    published: Published | None = None
    worked: float = 0.0
    is_to_blame: bool = False  # the replica has hung or failed in this step
    has_left: bool = False  # a suspect's call is over, though its answer may still be on the way


class Wanted(IntEnum):
    """The answer to a report. NOTHING stops the work: the job does not belong to that attempt any more."""

    NOTHING = 0
    RESULT = 1
    PREVIEWS = 2
