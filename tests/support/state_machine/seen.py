"""What the state machine's clients have asked for, and what they were given."""

from dataclasses import dataclass, field

from tests.support.state_machine.traced import Trace


@dataclass
class Stream:
    """The bytes that one client has read, and the error that broke them off."""

    data: bytes = b""
    error: Exception | None = None


@dataclass
class Video:
    """A job. `prompts` has one for each chunk of the whole video, and `source` is the draft or video that it goes on from."""

    id: str
    tenant: str
    prompts: list[str]
    seed: int
    is_draft: bool = False
    body: dict | None = None  # unless it has a source
    source: "Video | None" = None
    twins: list = field(default_factory=list)  # an item for each job with the same first chunk, or the same source
    children: list = field(default_factory=list)
    was_cancelled: bool = False
    is_removed: bool = False  # deleted, or expired
    end: dict | None = None  # its Video object, once a client has seen it ended
    chunks: list[Trace] | None = None  # of its file
    streams: list[Stream] = field(default_factory=list)

    @property
    def has_twin(self):
        """Whether an equal request may have replaced its latents by its own, which differ by rounding at most."""
        return len(self.twins) > 1 or (self.source is not None and self.source.has_twin)

    def continue_as(self, job, *prompts):
        """Return the video that finishes or extends this one."""
        self.children.append(job)
        return Video(job, self.tenant, [*self.prompts, *prompts], self.seed, source=self, twins=self.children)


@dataclass
class Batch:
    """A batch with a video for each of its lines, whose numbers are their `custom_id`."""

    id: str
    tenant: str
    file: str
    videos: list[Video]
    was_stopped: bool = False  # cancelled, or past its window
