"""Define the order that a dispatcher sends to a stage, and the progress reports that come back.

An order (`Order`) is the message that asks a stage to run one step. The classes above `Order` are its parts.
These classes are pickled, and a rolling upgrade mixes releases, so their names and those of their fields must not change.
"""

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
    """Says where to store a finished video, and what its provenance statement (a C2PA manifest) says about it."""

    prefix: str  # the common prefix of the keys under which the video's files go into the artifact store
    title: str  # the video's title in the statement: the job's id
    family: str
    pipeline: str
    provenance: ProvenanceArgs | None = None  # the certificate and key that sign the statement; None: the file is not signed


@dataclass(frozen=True)
class ForDraft:
    """The part of an order that concerns drafts: what the step stores for a draft, or where it resumes an earlier draft."""

    # If True, the step's result stays stored as long as the draft exists, because finishing the draft needs the result.
    lasts: bool = False
    paused: str | None = None  # the key in the artifact store under which to save the sampler state at the draft's end
    begun: str | None = None  # the key of a draft's saved sampler state, from which this step resumes


@dataclass(frozen=True)
class ForJob:
    """The part of an order that describes the job that the step belongs to."""

    claim: Claim  # the job's id and the number of its attempt
    artifacts: str  # URL of the artifact store
    fingerprint: str  # the hash of the weights and code that the step was planned for
    identity: str  # the hash that names the step's result in the result cache
    scope: str  # who may reuse that result: one tenant, all tenants, or only this job
    publish: Publish | None = None  # set only for the step that makes the job's output
    family: str = ""
    traceparent: str | None = None  # W3C trace context of the attempt
    priority: JobPriority = field(default_factory=JobPriority)
    is_repeated: bool = False  # an earlier try may have left a sampler checkpoint
    is_watched: bool = False  # a client watches the job, and wants previews
    dispatcher: str = ""  # replica id of the dispatcher that gets the progress reports
    # A short step sends no progress report itself, but attaches the report to its result (`Envelope.unsent`).
    # A later step that receives the result passes the report on to the dispatcher.
    # `carries` names the earlier steps whose reports this step must pass on.
    carries: tuple[str, ...] = ()
    draft: ForDraft = ForDraft()
    retried_at: float | None = None  # when an operator retried the job; None if no operator has
    seconds: float = 0.0  # time since this attempt began
    other_cost: float = 0.0  # estimated work of the job's other unfinished steps
    is_suspect: bool = False  # the job may have crashed a replica, so it gets each replica to itself
    created_at: float = 0.0  # when the job was created, by the database's clock
    due_at: float | None = None  # when the job should be done, if the request has `deadline_seconds`

    @property
    def location(self) -> str:
        return step_key(self.scope, self.identity)


@dataclass(frozen=True)
class Order:
    """One call to a stage. Without a job, its result is not cached and nothing is reported.

    `family` is for a call without a job: it tells a process that serves several families which family is meant.
    The router uses `demand` to choose a replica.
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
    """Reports a step's progress: `done` of `total` parts are finished (0 of 0: it has begun), and `previews` were written.

    `worked` is the seconds for which the step has held its device so far.
    A report with a `receipt` says that the step has ended. Then `batches` has the batch size of each sampler step,
    `kept_bytes` is the size of the stored result (0: it was not stored), and `published` lists a finished video's
    files.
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
