"""Define the immutable records that the server passes around: a job, and a claim (a dispatcher's right to run a job)."""

from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, NotRequired, TypedDict

from deployments.scheduling.job_priority import JobClass
from deployments.scheduling.queue import TenantTurn

# A job's statuses.
QUEUED = "queued"
IN_PROGRESS = "in_progress"
COMPLETED = "completed"
FAILED = "failed"
CANCELLED = "cancelled"
LIVE = (QUEUED, IN_PROGRESS)
FINAL = (COMPLETED, FAILED, CANCELLED)
MAX_RETENTION_SECONDS = 7 * 86_400.0  # failed and cancelled jobs expire after this time at the latest, if jobs expire at all


class Verdict(TypedDict):
    """Holds the moderator's decision on a job's texts or frames."""

    flagged: bool  # whether the content is refused
    subject: str | None  # names the text or media that was refused; None if nothing was
    categories: list[str]  # the reasons for the refusal
    scores: dict[str, float]  # for each label that the moderator scores, the highest score among all texts and frames
    checked: int  # the number of texts and frames that were checked


# Keys of the dict `Job.shown`, which holds the details of a request that are shown to clients.
FINISHED_FROM = "finished_from_video_id"  # the draft that this job finishes
EXTENDED_FROM = "extended_from_video_id"  # the video that this job extends
INPUT_VIDEOS = "input_video_ids"  # the videos that its request names as files
WAITING_FOR = "waiting_for"  # the videos that must be completed before it can start
STREAM_BROKEN = "stream_broken"  # set if the final video does not begin with the frames that were streamed
METADATA = "metadata"
DEADLINE_SECONDS = "deadline_seconds"
# Set if some of the request's input could not be used in full, so that repeating the request needs `allow_partial`.
# Unlike the other keys, this key is never sent to clients.
IS_PARTIAL = "is_partial"


class AppliedLora(TypedDict):
    """A LoRA that a step applied. For a model with two transformers, `transformer` says which one the LoRA changed."""

    name: str
    scale: float
    transformer: NotRequired[str]


class StepReceipt(TypedDict):
    """Records in a job's row what one step took: its replica, its times and its GPUs."""

    step: str
    stage: str
    replica: str
    queued_seconds: float  # from when all its inputs were ready until it started
    run_seconds: float  # time on the device
    gpus: int  # 0 on a CPU
    cache_hit: bool  # its result was cached, so nothing ran
    attempt: int
    host_seconds: NotRequired[float]  # work on the host, before and after the device
    ended_at: NotRequired[float]  # by the replica's clock
    text: NotRequired[str]  # what a language model wrote
    warning: NotRequired[str]  # why the prompt was left unchanged
    verdict: NotRequired[Verdict]  # the moderator's decision
    shape: NotRequired[dict[str, Any]]  # the VideoShape of a file that another server or an untuned pipeline made
    loras: NotRequired[list[AppliedLora]]
    left_out: NotRequired[str]  # the computation that the step skipped, for a video's `acceleration`
    ranks: NotRequired[list[int]]  # the number of ranks in each sampler step


class AwaitedVideo(NamedTuple):
    """A video that a job waits for. `kind` says what the job takes of it, as `service/input_videos.py` defines."""

    source: str
    kind: str


@dataclass(frozen=True)
class NewJob:
    """A job to create. This package does not read `record`, `shown` and `work`."""

    id: str  # "video_" and 32 hex digits
    tenant: str
    family: str
    pipeline: str
    record: dict[str, Any]  # the request as it is stored
    shown: dict[str, Any]  # the part of the request that clients see
    cost: float  # predicted, > 0
    priority: int  # -100 to 100
    remixed_from: str | None = None
    webhook_url: str | None = None
    idempotency_key: str | None = None
    body_hash: str | None = None
    traceparent: str | None = None  # W3C Trace Context: the trace, and the span of the request
    work: str | None = None  # the work of its steps, from `work.tasks_to_text`
    deadline: float | None = None  # its batch's deadline
    key_id: str | None = None
    end_user: str | None = None
    awaited: tuple[AwaitedVideo, ...] = ()

    @property
    def job_class(self) -> JobClass:
        return _stored_class(self.deadline)

    @property
    def source(self) -> str | None:
        """Return the id of the draft that the job finishes, or of the video that it extends."""
        return self.shown.get(FINISHED_FROM) or self.shown.get(EXTENDED_FROM)


@dataclass(frozen=True)
class Job:
    """A job's row. Times are in seconds since 1970, by the database's clock."""

    id: str
    tenant: str
    status: str
    family: str
    pipeline: str
    created_at: float
    started_at: float | None  # time of the first claim
    completed_at: float | None  # time of its end, also if it failed or was cancelled
    expires_at: float | None
    record: dict[str, Any]
    shown: dict[str, Any]
    cost: float
    priority: int
    attempt: int  # 0 before the first claim; each claim adds one
    owner: str | None
    lease_until: float | None
    fingerprint: str | None  # identifies the weights and code that this attempt was planned for
    progress: dict[str, Any]
    receipts: list[StepReceipt]
    error: dict[str, Any] | None  # code and message
    output: dict[str, Any] | None  # the finished files; not read here
    remixed_from: str | None
    webhook_url: str | None
    idempotency_key: str | None
    body_hash: str | None
    version: int  # grows with every change except heartbeats
    begun: bool = False  # whether a stage has started in this attempt
    traceparent: str | None = None
    workers_lost: int = 0  # attempts that count towards `max_attempts`
    rank: float = 0.0  # its order among its tenant's jobs
    watched: bool = False  # whether a client has asked for previews
    deadline: float | None = None  # its batch's deadline
    key_id: str | None = None  # the API key that created it
    end_user: str | None = None  # the request's `user`
    retried_at: float | None = None  # when an operator last returned it to the queue

    @property
    def queued_at(self) -> float:
        """Return the time from which its waits count: its creation, or its last retry."""
        return self.retried_at or self.created_at

    @property
    def job_class(self) -> JobClass:
        return _stored_class(self.deadline)

    @property
    def is_draft(self) -> bool:
        return bool(self.record.get("draft"))

    @property
    def finished_from(self) -> str | None:
        """Return the id of the draft that the job finishes."""
        return self.shown.get(FINISHED_FROM)

    @property
    def extended_from(self) -> str | None:
        """Return the id of the video that the job extends."""
        if self.record.get("extends") and self.record.get("next_prompts"):  # a remix has none; older releases stored no other sign
            return self.shown.get(EXTENDED_FROM, self.remixed_from)
        return self.shown.get(EXTENDED_FROM)

    @property
    def waiting_for(self) -> list[str]:
        """Return the ids of the videos that must be completed before the job can start."""
        return self.shown.get(WAITING_FOR, [])

    @property
    def metadata(self) -> dict[str, str]:
        """Return the client's own texts."""
        return self.shown.get(METADATA, {})

    @property
    def due_at(self) -> float | None:
        """Return when its request wants it to be complete. Unlike a batch's `deadline`, that time ends nothing."""
        seconds = self.shown.get(DEADLINE_SECONDS)
        return None if seconds is None else self.queued_at + seconds

    @property
    def is_streamed(self) -> bool:
        return bool(self.shown.get("stream"))

    @property
    def is_stream_broken(self) -> bool:
        """Return whether the video no longer begins with the parts of its stream."""
        return bool(self.shown.get(STREAM_BROKEN))

    @property
    def shown_status(self) -> str:
        """Return the status that clients see: a claimed job is `queued` until a stage has started."""
        return QUEUED if self.status == IN_PROGRESS and not self.begun else self.status

    @property
    def ended_at(self) -> float:
        """Return the time of its end. Raises ValueError for a live job."""
        if self.completed_at is None:
            raise ValueError(f"{self.id} is {self.status} and has not ended")
        return self.completed_at


@dataclass(frozen=True)
class Claim:
    """A dispatcher's right to change a job. It is lost as soon as the job's row has another attempt, owner or status."""

    id: str
    attempt: int
    owner: str

    @classmethod
    def of(cls, job: Job) -> "Claim":
        """Return the claim on a job from `JobStore.claim`. Raises ValueError if nobody has claimed it."""
        if job.owner is None:
            raise ValueError(f"{job.id} is {job.status} and nobody has claimed it")
        return cls(job.id, job.attempt, job.owner)


@dataclass(frozen=True)
class QueuePoll:
    """Holds one poll of the queue: what to claim, and whether other jobs will still wait, a batch is live, and the queue is paused."""

    turns: list[TenantTurn]
    leaves_jobs: bool
    has_batches: bool
    is_paused: bool


@dataclass(frozen=True)
class Changes:
    """Jobs that have changed since they were last read, and the ids of deleted ones."""

    jobs: list[Job]
    gone: set[str]


Hold = Literal["paused", "tenant_held"]


@dataclass(frozen=True)
class Holds:
    """What operators have stopped: the whole queue, and the tenants whose `max_running` is 0."""

    is_paused: bool = False
    tenants: frozenset[str] = frozenset()

    def of(self, job: Job) -> Hold | None:
        """Return what keeps a queued job from starting until an operator acts."""
        if job.status != QUEUED:
            return None
        if self.is_paused:
            return "paused"
        return "tenant_held" if job.tenant in self.tenants else None


def _stored_class(deadline: float | None) -> JobClass:
    """Read a job's class from its row. It has no column of its own, which older releases would not write."""
    return JobClass.INTERACTIVE if deadline is None else JobClass.BATCH
