"""Define the schema of serve_config.yaml: each application's `args`, and the `user_config` of its deployments."""

import math
import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self, get_args, get_origin, get_type_hints

from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    JsonValue,
    ValidationError,
    ValidationInfo,
    create_model,
    field_validator,
    model_validator,
)

from aiprod_components.architectures import ARCHITECTURES, make_family, pin_names
from aiprod_components.errors import CheckpointError
from aiprod_components.families.base import Family
from aiprod_components.files.written_values import matching
from aiprod_components.plugins import read_names, stages_added_by
from aiprod_components.stage_table import STAGES
from aiprod_components.stages import stages_of
from deployments.config.moderation import ModerationArgs
from deployments.outgoing import OutgoingPolicy
from deployments.scheduling.state import JOBS_PER_ROUND

MAX_DAYS = 400  # longest period that analytics can cover
MIN_DRAFT_HOURS = 168.0  # drafts are stored at least this long by default, so that the user has time to choose one to finish
# The default of the setting `host_bytes`. It limits a replica's RAM for frames that wait for the video encoder, and
# separately its RAM for calls that have been prepared and wait for the GPU.
HOST_BYTES = 2_000_000_000
HOST_PATTERN = r"(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?"  # a URL's host, with an optional port
PREFIX_PATTERN = r"(?:/[A-Za-z0-9_~-][A-Za-z0-9._~:@-]*)*"  # a path under which a proxy serves the API
RESERVED_PATHS = ("/v1/", "/docs/", "/playground/")  # the API's own paths; as a prefix they would be ambiguous
ORIGIN = re.compile(r"https?://[^/\s?#@,*]+")  # a web origin for CORS: scheme and host, without a path


class _Strict(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


def _check_stages(named: list[str] | None, plugins: Iterable[object]) -> list[str] | None:
    """Check that each name in `named` is a built-in stage or a plugin's stage. `plugins` has each family's `plugins` setting."""
    if others := [stage for stage in named or () if stage not in STAGES]:
        added = [stages_added_by(each) for each in plugins]
        known = [*STAGES, *(stage for stages in added for stage in stages or ())]
        # None in `added` means that a plugin failed to load. Its stages are then unknown, so no name is refused.
        if None not in added and (unknown := [stage for stage in others if stage not in known]):
            raise ValueError(f"{unknown[0]} is no stage; the stages are {', '.join(dict.fromkeys(known))}")
    return named


class CommonArgs(_Strict):
    """Holds the args that every model family has, whatever its architecture."""

    name: str = Field(description="The model's name in requests. Its Serve application has the same name.")
    weights: str | None = Field(
        default=None,
        description="A folder, ORG/NAME[@REVISION] on the Hugging Face Hub, or `random`. By default, `name` selects the weights.",
    )
    loras: str | None = Field(default=None, description="A folder of LoRAs, which are served in addition to those in the weights' folder.")
    prompt_enhancer: str | None = Field(default=None, description="A causal language model: a name on the hub, a folder, or `default`.")
    depth_estimator: str | None = Field(
        default=None, description="A `transformers` folder of a depth estimation model, for control `depth`."
    )
    pose_estimator: str | None = Field(default=None, description="A `transformers` folder of a ViTPose model, for control `pose`.")
    flow_estimator: str | None = Field(
        default=None,
        description="The name of a torchvision RAFT model for optical flow, such as `raft_large`. "
        "The default is `raft.safetensors` in the weights' folder, or else the model that comes with AIPROD.",
    )
    reward: str | None = Field(
        default=None,
        description="A folder with the VideoReward model, which scores the candidates of `best_of`. "
        "The default is the reward model in the weights' folder. Without one, the denoiser scores them.",
    )
    watermark: str | None = Field(default=None, description="In every frame: visible, invisible, or your own as package.module:factory.")
    acceleration: Literal["none", "regular"] | None = Field(
        default=None,
        description="The [acceleration](../models/acceleration.md) of requests that name none; by default `none`, which is exact.",
    )
    tiny_decoder: str | None = Field(
        default=None,
        description="A file of TAEHV, here or as ORG/NAME/FILE: the [tiny decoder](../internals/vae.md#the-tiny-decoder) of Wan or LTX-2.",
    )
    magnitudes: str | None = Field(default=None, description="A file of `aiprod calibrate`, with the tables for step skipping (MagCache).")
    lora_gpu_bytes: int | None = Field(
        default=None, ge=0, description="Bytes of LoRAs that each transformer keeps on its GPU; default: 2 GB."
    )
    lora_host_bytes: int | None = Field(default=None, ge=0, description="Bytes of LoRAs that each process keeps in RAM; default: 4 GB.")
    video_codec: Literal["h264", "h265"] | None = Field(default=None, description="The codec of mp4 files and streams; by default `h264`.")
    video_preset: str | None = Field(
        default=None, description="The encoder's speed: `auto`, or from `ultrafast` to `veryslow`; see [Encoding](../tuning/encoding.md)."
    )
    video_crf: float | None = Field(
        default=None, description="The encoder's quality, from 1 (the best and largest) to 51; by default about 14."
    )
    nvenc: bool | None = Field(default=None, description="Whether a GPU that has a video encoder encodes the files; by default true.")
    plugins: Annotated[dict[str, dict[str, JsonValue] | None], BeforeValidator(read_names)] | None = Field(
        default=None, description="Installed [plugins](../extending/plugins.md): a list of their names, or each name with its options."
    )
    shared_stages: list[str] | None = Field(
        default=None,
        description="Stages that its application leaves to [shared pools](../clusters/scaling.md#models-share-a-pool).",
    )

    @field_validator("shared_stages")
    @classmethod
    def _check_shared_stages(cls, named: list[str] | None, info: ValidationInfo) -> list[str] | None:
        return _check_stages(named, [info.data.get("plugins")])


def _option_fields() -> dict[str, Any]:
    """Return the options of all architectures as fields that may be left out."""
    hints = {
        name: get_type_hints(architecture.options, include_extras=True)[name]
        for architecture in ARCHITECTURES.values()
        for name in architecture.options.names()
    }
    parts = {name: get_args(hint) if get_origin(hint) is Annotated else (hint, Field()) for name, hint in hints.items()}
    return {name: (Annotated[kind | None, *notes], None) for name, (kind, *notes) in parts.items()}


if TYPE_CHECKING:
    WithOptions = CommonArgs
else:
    WithOptions = create_model("WithOptions", __base__=CommonArgs, **_option_fields())


class FamilyArgs(WithOptions):
    """A model family to serve: `CommonArgs`, and the options of its architecture."""

    def make(self) -> Family:
        """Build the family. Raises AiprodError for an unknown name or unusable weights."""
        return make_family(**{key: value for key, value in self if key != "shared_stages"})

    def own_stages(self, family: Family) -> tuple[str, ...]:
        """Return the stages that are deployments of the family's own application."""
        return tuple(stage for stage in stages_of(family) if stage not in (self.shared_stages or ()))

    def pinned(self) -> Self:
        """Return the args with each name on the hub at its present commit, for all replicas. `make` says why one cannot be found."""
        try:
            return self.model_copy(update=pin_names(self.name, dict(self)))
        except CheckpointError:
            return self


class SharedArgs(_Strict):
    """Configures a shared process: stages of one or more families on one device, or of one family on a group of ranks.

    families  args of the families, as the API has them
    stages    those of their stages that it serves; default: all. The others belong to other applications
    """

    families: list[FamilyArgs] = Field(min_length=1)
    stages: Annotated[list[str], Field(min_length=1)] | None = None

    @field_validator("stages")
    @classmethod
    def _check_own_stages(cls, named: list[str] | None, info: ValidationInfo) -> list[str] | None:
        return _check_stages(named, [family.plugins for family in info.data.get("families", ())])

    def stages_of(self, family: Family) -> tuple[str, ...]:
        """Return the stages of a family that this process serves."""
        return tuple(stage for stage in stages_of(family) if self.stages is None or stage in self.stages)


class QueueArgs(_Strict):
    """Limits the job queue. `max_queued_of_all` is for all tenants together, the others for each (see `aiprod tenants set`).

    `seconds_per_priority` is the head start in the queue that one point of a job's priority gives. Costs are in thousands of token passes,
    as in the response to `POST /v1/plans`. A tenant may have `max_batches` that have not ended, and `max_file_bytes` in their files.
    """

    max_queued_of_all: int = Field(default=10_000, ge=1)
    max_queued: int = Field(default=1_000, ge=1)
    max_running: int = Field(default=1_000, ge=1)
    max_cost_per_day: float = Field(default=math.inf, gt=0)
    seconds_per_priority: float = Field(default=36.0, ge=0)
    max_batches: int = Field(default=100, ge=0)
    max_file_bytes: int = Field(default=2_000_000_000, ge=0)


class CacheArgs(_Strict):
    """Configures the result cache: results of finished steps, stored for later requests in at most `max_bytes` of the artifact store.

    Each tenant has its own. `share_prompts` lets tenants share results that depend on text only.
    """

    max_bytes: int = Field(default=2_000_000_000, ge=0)
    share_prompts: bool = False


class AnalyticsArgs(_Strict):
    """Settings of `GET /v1/analytics`: the price of a GPU hour (default: none), and the days for which records of ended jobs are kept."""

    gpu_hour_price: float | None = Field(default=None, ge=0, allow_inf_nan=False)
    kept_days: int = Field(default=MAX_DAYS, ge=1, le=MAX_DAYS)


class ProvenanceArgs(_Strict):
    """PEM files that sign finished videos (C2PA): certificate chain and private key, present on every node that runs stages."""

    certificate: str
    key: str


def data_folder(named: str | Path | None) -> Path:
    """Return the data folder that is named, or the default one."""
    return Path(named or os.environ.get("AIPROD_DATA") or Path.home() / ".local/share/aiprod").absolute()


class ApiArgs(_Strict):
    """The API: which families it offers, where it stores jobs and videos, and what clients may do.

    families         args of the families' applications; the first is the default model
    data             folder of database and artifacts; default: $AIPROD_DATA, then ~/.local/share/aiprod
    database         postgresql://…, as the provider hands it out; needed on several machines
    artifacts        s3://…, gs://… or az://…, needed on several machines
    links            false: files go through the API instead of from the bucket; or the bucket's address for clients (https://HOST)
    public_url       the server's address in links, such as https://example.com/video; default: from each request's headers
    keys             true: every request needs an API key, as it does anyway once the database has one
    allowed_origins  other sites whose pages may call the API from a browser, such as https://app.example; "*": any, which needs keys
    rate             writes that a key may send to each ingress replica (without keys: all together), and as many reads other than polls
    read_rate        the same for polls: reads of jobs, batches and files; default: `rate`, and two a second per `queue.max_queued`
    retention_hours  how long ended jobs and their videos are kept; default: until they are deleted
    draft_hours      how long drafts are kept, with what it takes to finish them; default: as videos, but at least a week
    reserve_bytes    new work is refused while the disk of SQLite or of the artifacts has less free; default: a tenth of it, at most 1 GB
    aliases          further names of models, such as {sora-2: wan2.2-5b}; a model answers to its name on the hub anyway
    cancelled_as     the status that a poll of a cancelled video gets over HTTP; `failed` ends the polls of clients that know no `cancelled`
    outgoing         whether requests may name URLs, of media and webhooks
    """

    families: list[FamilyArgs] = Field(min_length=1)
    data: str | None = None
    database: str | None = None
    artifacts: str | None = None
    links: bool | Annotated[str, matching(r"https?://[^/].*", words="a URL that begins with http:// or https://")] = True
    public_url: str | None = None
    keys: bool = False
    allowed_origins: list[str] = []
    rate: str = "1200/minute"
    read_rate: str | None = None
    retention_hours: float | None = Field(default=None, gt=0)
    draft_hours: float | None = Field(default=None, gt=0)
    reserve_bytes: int | None = Field(default=None, ge=0)
    aliases: dict[str, str] = {}
    cancelled_as: Literal["cancelled", "failed"] = "cancelled"
    queue: QueueArgs = QueueArgs()
    cache: CacheArgs = CacheArgs()
    outgoing: OutgoingPolicy = OutgoingPolicy()
    provenance: ProvenanceArgs | None = None
    moderation: ModerationArgs | None = None
    analytics: AnalyticsArgs = AnalyticsArgs()

    @field_validator("public_url")
    @classmethod
    def _check_public_url(cls, named: str | None) -> str | None:
        if named is None:
            return None
        url = re.fullmatch(f"https?://{HOST_PATTERN}({PREFIX_PATTERN})", named.strip().rstrip("/"))
        if url is None or url[1].endswith("/v1"):
            raise ValueError("must be such as https://example.com/video, without /v1 or a query")
        if f"{url[1]}/".startswith(RESERVED_PATHS):
            raise ValueError(f"{url[1]} begins like the API's own paths; choose another prefix")
        return url[0]

    @field_validator("allowed_origins")
    @classmethod
    def _check_origins(cls, named: list[str]) -> list[str]:
        origins = [origin.strip().rstrip("/").lower() for origin in named]
        for origin in origins:
            if origin != "*" and not ORIGIN.fullmatch(origin):
                raise ValueError("an origin is written as https://app.example or http://localhost:3000, without a path")
        return origins

    @field_validator("rate", "read_rate")
    @classmethod
    def _check_rate(cls, named: str | None) -> str | None:
        if named is None:
            return None
        from limits import parse  # slow to import, and most configs keep the default rates

        try:
            parse(named)
        except ValueError as error:
            raise ValueError("must be such as 600/minute") from error
        return named

    @model_validator(mode="after")
    def _check_aliases(self) -> Self:
        names = [family.name for family in self.families]
        for alias, model in self.aliases.items():
            if alias.lower() in names:
                raise ValueError(f"aliases: {alias} is a model's own name; choose another")
            if model.partition("/")[0] not in names:
                known = ", ".join(names)
                raise ValueError(f"aliases: {alias} stands for {model}; the models are {known}")
        return self

    @model_validator(mode="after")
    def _check_any_origin(self) -> Self:
        if "*" in self.allowed_origins and not self.keys:
            raise ValueError(
                "allowed_origins: '*' needs keys: true, or any page that is open in a browser on this machine could use the server"
            )
        return self

    def hours_to_keep(self, *, is_draft: bool) -> float | None:
        """Return how long a completed job is kept, or None: until it is deleted."""
        if not is_draft:
            return self.retention_hours
        if self.draft_hours is None and self.retention_hours is not None:
            return max(self.retention_hours, MIN_DRAFT_HOURS)
        return self.draft_hours

    @property
    def checks_frames(self) -> bool:
        """Return whether only frames that the moderator has passed may be shown."""
        return self.moderation is not None and self.moderation.pictures is not None

    @property
    def folder(self) -> Path:
        return data_folder(self.data)

    @property
    def database_url(self) -> str:
        return self.database or f"sqlite:///{self.folder / 'jobs.sqlite'}"

    @property
    def artifacts_url(self) -> str:
        return self.artifacts or f"file://{self.folder / 'artifacts'}"

    @property
    def fits_one_machine_only(self) -> str | None:
        """Return why this cannot run on several machines, and what to set instead; None if it can."""
        if self.database_url.startswith("sqlite"):
            return "the job database is SQLite, which serves one machine; set args.database (postgresql+psycopg://USER@HOST/DATABASE)"
        if self.artifacts_url.startswith("file://"):
            return "artifacts are in a local folder, which serves one machine; set args.artifacts to a bucket (s3://BUCKET/PREFIX)"
        return None


class DispatcherConfig(_Strict):
    """A dispatcher's `user_config`.

    slots            jobs of each family that it runs at once, and as many of batches
    lease_seconds    after so long without a heartbeat another dispatcher takes its jobs
    max_attempts     attempts at a job; those that only met an outage do not count
    refused_seconds  pause before the next attempt after the artifact store refused, or was full
    max_wait_hours   after so long a job fails that waits for a stage, a store or the moderator; a batch's job has its window instead
    unserved_hours   after so long the jobs of a model fail that is not configured, unless another cluster works on them
    stall_seconds    accepted and ignored
    """

    slots: int = Field(default=4, ge=1, le=10_000)
    lease_seconds: float = Field(default=15.0, gt=0.5)
    max_attempts: int = Field(default=5, ge=1, le=100)
    refused_seconds: float = Field(default=30.0, ge=0)
    max_wait_hours: float = Field(default=24.0, gt=0)
    unserved_hours: float = Field(default=1.0, gt=0)
    stall_seconds: float = Field(default=60.0, ge=1)


class StageConfig(_Strict):
    """A stage's `user_config`, which `serve deploy` can change while replicas run.

    `weights` is a folder laid out like the family's, with other weights for this stage. A replica that cannot load them keeps its own.
    `threads` is how many threads compute; `auto` divides the machine's cores among the stages that work at the moment.
    `batch` is how many requests may take a sampler step together where that pays; default: 8 on a GPU, 1 otherwise. The rounding of a
    video depends on both, so with a number of threads and `batch: 1` the same request gives the same frames, whatever else is going on.
    `min_ranks` lets videos divide the ranks of a denoiser or refiner, each with at least so many; by default every step takes all.
    `prompts` are encoded by each replica of `text_encoder` before it serves.
    `host_bytes` limits the RAM of frames that wait for the encoder, and likewise that of a stage's prepared calls.
    A replica is replaced when its work shows no sign of advance for `hung_seconds`, or when a single step takes `max_step_seconds`.
    """

    threads: Annotated[int, Field(ge=1, le=1024)] | Literal["auto"] = 1
    batch: int | None = Field(default=None, ge=1, le=64)
    min_ranks: int | None = Field(default=None, ge=1)
    weights: str | None = Field(default=None, min_length=1)
    prompts: list[Annotated[str, Field(min_length=1)]] = Field(default=[], max_length=256)
    hung_seconds: float = Field(default=600.0, gt=0)
    max_step_seconds: float = Field(default=7200.0, gt=0)
    host_bytes: int = Field(default=HOST_BYTES, ge=1)

    @field_validator("threads", mode="wrap")
    @classmethod
    def _name_both_kinds(cls, given: object, check: Callable[[object], object]) -> object:
        try:
            return check(given)
        except ValidationError:
            raise ValueError(f"must be 1 to 1024, or auto, got {given!r}") from None


class SharedConfig(StageConfig):
    """The `user_config` of a shared process: that of a stage, for all of its stages, but without `weights`.

    `jobs_per_round` is how many jobs of a model may go first because its weights are on the GPU, while a call waits for other weights.
    More means fewer swaps, and a longer wait for the other model.
    """

    jobs_per_round: int = Field(default=JOBS_PER_ROUND, ge=1, le=10_000)

    @field_validator("weights")
    @classmethod
    def _refuse_weights(cls, named: str | None) -> None:
        if named is not None:
            raise ValueError("would be for one stage of several; name them in the family's args, or serve the family in pools")


class NoConfig(_Strict):
    """The `user_config` of a deployment without options."""
