"""Describe the API's answers as pydantic models, and complete the OpenAPI document with them."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from fastapi import FastAPI
from fastapi.openapi.utils import get_openapi
from pydantic import BaseModel, Field, TypeAdapter
from pydantic.json_schema import models_json_schema

from aiprod_components.pipelines.video_request import MAX_SEED
from deployments.jobs.analytics import Analytics
from deployments.service.batch_documents import BATCH_DOCUMENTS
from deployments.service.following import LONGEST_ID, MOST_ANSWERED, MOST_IN_FLIGHT
from deployments.service.reading.derived_requests import ExtensionFields, FinishFields, RemixFields
from deployments.service.reading.request_reader import RequestReader
from deployments.service.reading.uploads import URL_KEYS

PROBLEM = "application/problem+json"
REF = "#/components/schemas/"


class JobError(BaseModel):
    """Why a video job failed."""

    code: str
    message: str


class CurrentStep(BaseModel):
    """The step that runs now: `done` of its `total` iterations are complete (0 of 0: it has just started)."""

    step: str
    stage: str
    done: int
    total: int


Status = Literal["queued", "in_progress", "completed", "failed", "cancelled"]


class VerdictLine(BaseModel):
    """What the moderator found in one check."""

    flagged: bool
    subject: str | None = Field(description="What was refused, in words.")
    categories: list[str] = Field(description="The labels for which it was refused.")
    scores: dict[str, float] = Field(description="The highest score of each label, from 0 to 1.")
    checked: int = Field(description="Number of texts and frames that were scored.")


class StageLine(BaseModel):
    """The receipt of a finished step: where it ran, how long it waited and ran, or that its result came from the step cache."""

    step: str
    stage: str
    replica: str
    queued_seconds: float
    run_seconds: float
    gpus: int = Field(default=0, description="Number of GPUs used; 0 on a CPU.")
    cache_hit: bool
    attempt: int
    text: str | None = Field(default=None, description="What a language model wrote: the enhanced prompt.")
    warning: str | None = Field(default=None, description="Why the prompt was not enhanced; also in the video's `warnings`.")
    verdict: VerdictLine | None = Field(default=None, description="Of a check by the moderator.")
    shape: dict[str, Any] | None = Field(default=None, description="Size, length and frame rate of a file that another server made.")


class FindingLine(BaseModel):
    """Something that the technical check noticed in a finished video. It may be what the prompt asked for."""

    kind: str = Field(description="black, no_motion, flicker, cut, silence, first_frame or low_quality.")
    at_seconds: float = Field(description="Where it begins.")
    text: str = Field(description="The same in words.")


class Video(BaseModel):
    """A video job. Times are in seconds since 1970."""

    id: str
    object: Literal["video"]
    model: str
    pipeline: str
    status: Status
    progress: int = Field(ge=0, le=100, description="Percent complete.")
    created_at: int
    completed_at: int | None
    expires_at: int | None
    prompt: str
    seconds: str = Field(description="Exact length: num_frames / fps.")
    size: str | None = Field(description="WIDTHxHEIGHT in pixels; null for sound only.")
    num_frames: int
    fps: float
    seed: int
    warnings: list[str] = Field(description="What differs from the request, or was not understood, in sentences.")
    stream: bool = Field(default=False, description="Whether it was asked for with `stream`; absent if not.")
    error: JobError | None
    remixed_from_video_id: str | None = Field(description="The video that this one was made from, by a remix, edit or extension.")
    draft: bool = Field(description="Whether it is a draft, which can be finished. Size and length are those of the draft's own file.")
    finished_from_video_id: str | None = Field(description="The draft that this video finishes.")
    priority: int
    queue_position: int | None = Field(description="1 is next; null when the job does not wait. An estimate.")
    current: CurrentStep | None
    stages: list[StageLine] = Field(description="The finished steps.")
    cost: float = Field(description="Predicted work: thousands of tokens, each counted once per pass through the denoiser.")
    media_type: str | None = Field(description="Content type of the finished file.")
    frames_sha256: str | None = Field(description="SHA-256 of the decoded frames: equal frames have equal values.")
    quality: float | None = Field(description="Score of the draft that was chosen, from 0 to 1; null where drafts were not judged.")
    findings: list[FindingLine] | None = Field(
        description="What the technical check noticed in the finished video; null where it was not made."
    )


class VideoPage(BaseModel):
    """A page of videos, sorted by creation time. Pass `last_id` as `after` to get the next page."""

    object: Literal["list"]
    data: list[Video]
    first_id: str | None
    last_id: str | None
    has_more: bool


class VideoIds(BaseModel, extra="forbid"):
    """The video jobs to wait for."""

    ids: list[Annotated[str, Field(max_length=LONGEST_ID)]] = Field(
        min_length=1, max_length=MOST_IN_FLIGHT, description=f"1 to {MOST_IN_FLIGHT} ids."
    )


class EndedVideos(BaseModel):
    """What became of the video jobs that were waited for. Both lists are empty if none has ended in time."""

    ended: list[Video] = Field(description=f"Completed, failed or cancelled videos: the {MOST_ANSWERED} that ended first, at most.")
    missing: list[str] = Field(description="The ids of which you have no video.")


class DeletedVideo(BaseModel):
    """Confirms that a video was deleted."""

    id: str
    object: Literal["video.deleted"]
    deleted: Literal[True]


class ImageFields(BaseModel, extra="allow"):
    """The body of a request for pictures. It also takes the fields of a video request, but for its length."""

    prompt: str = Field(min_length=1, description="What the pictures show.")
    model: str | None = Field(default=None, description="A model family, or FAMILY/PIPELINE.")
    n: int = Field(default=1, ge=1, le=10, description="Number of pictures.")
    size: str | None = Field(default=None, description="WIDTHxHEIGHT in pixels, or `auto`: the model's own.")
    seed: int = Field(default=-1, ge=-1, le=MAX_SEED, description="Seed of the first picture; the others count on from it. -1: any.")
    output_format: Literal["png", "webp", "jpeg"] = "png"
    response_format: Literal["b64_json", "url"] = Field(
        default="b64_json", description="A `url` needs the API key, as every download does."
    )
    quality: Literal["auto", "standard"] = Field(default="auto", description="Has no effect; `num_inference_steps` has.")
    background: Literal["auto", "opaque"] = "auto"
    moderation: Literal["auto"] = Field(default="auto", description="The operator decides.")
    stream: Literal[False] = False
    user: str | None = Field(default=None, description="Ignored.")
    safety_identifier: str | None = Field(default=None, description="Ignored.")


class Image(BaseModel):
    """A picture, as `b64_json` or as `url`."""

    b64_json: str | None = None
    url: str | None = None
    revised_prompt: str | None = Field(description="The enhanced prompt.")
    id: str = Field(description="Its job, which the routes of videos know.")
    seed: int


class Images(BaseModel):
    """The pictures of one request."""

    created: int
    size: str
    output_format: str
    warnings: list[str]
    data: list[Image]


class ErrorPart(BaseModel):
    """The error as OpenAI's clients expect it."""

    message: str
    type: str
    param: str | None
    code: str


class Problem(BaseModel):
    """An error (RFC 9457)."""

    type: str
    title: str
    status: int
    detail: str
    error: ErrorPart


ANALYTICS = TypeAdapter(Analytics)
DOCUMENTS: tuple[type[BaseModel], ...] = (
    *(Video, VideoPage, VideoIds, EndedVideos, DeletedVideo, Problem),
    *(RemixFields, FinishFields, ImageFields, Images),
)
MEANINGS = {
    400: "Invalid request. `detail` says what is wrong and how to fix it, `error.param` names the field.",
    401: "The API key is missing, unknown, expired or revoked.",
    403: "The API key lacks the scope that this needs.",
    404: "Not found.",
    409: "The status of the video or the batch does not allow this.",
    413: "The body is too large.",
    415: "The content type is not supported.",
    416: "The range lies outside the file.",
    422: "The idempotency key was used with another body.",
    429: "A rate limit, queue limit or quota is reached. Retry after the time in `retry-after`.",
    500: "The server failed. Its log has the details under this request's id.",
    503: "A part of the server is unavailable. Retry after the time in `retry-after`.",
}
ALWAYS = (401, 403, 429, 500, 503)
TAGS = {
    "/v1/videos": "Videos",
    "/v1/plans": "Videos",
    "/v1/images": "Images",
    "/v1/files": "Batches",
    "/v1/batches": "Batches",
    "/v1/models": "Models",
    "/": "Server",
}
SERVERS = [{"url": "/", "description": "The server that this document comes from."}]


def ref(name: str) -> dict[str, Any]:
    return {"$ref": f"{REF}{name}"}


def answers(media: dict[str, dict[str, Any]], *problems: int, headers: Mapping[str, str] | None = None) -> dict[int | str, dict[str, Any]]:
    """Describe a route's answers: its content by media type, its headers, and the errors that it may answer besides those of ALWAYS."""
    success: dict[str, Any] = {"description": "Success.", "content": {kind: {"schema": schema} for kind, schema in media.items()}}
    if headers:
        success["headers"] = {name: {"schema": {"type": "string"}, "description": text} for name, text in headers.items()}
    return {200: success, **{status: problem_answer(status) for status in (*problems, *ALWAYS)}}


def problem_answer(status: int) -> dict[str, Any]:
    headers = {"retry-after": {"schema": {"type": "string"}, "description": "Seconds to wait."}} if status in (429, 503) else {}
    return {"description": MEANINGS[status], "content": {PROBLEM: {"schema": ref("Problem")}}, "headers": headers}


def takes(schema: str, form: str | None = None, *, required: bool = True) -> dict[str, Any]:
    """A route's body, as JSON and perhaps as a form."""
    content = {kind: {"schema": ref(name)} for kind, name in {"application/json": schema, "multipart/form-data": form}.items() if name}
    return {"requestBody": {"required": required, "content": content}}


def tag_of(path: str) -> str:
    """Return the group of a route, by the first parts of its path that have one."""
    return next(tag for start, tag in TAGS.items() if path.startswith(start))


def describe_api(app: FastAPI, reader: RequestReader) -> dict[str, Any]:
    """The OpenAPI document of what is served here."""
    document = get_openapi(title=app.title, version=app.version, description=app.description, routes=app.routes, servers=SERVERS)
    _, schemas = models_json_schema([(model, "validation") for model in (*DOCUMENTS, *BATCH_DOCUMENTS)], ref_template=f"{REF}{{model}}")
    components: dict[str, Any] = document.setdefault("components", {})
    analytics = ANALYTICS.json_schema(ref_template=f"{REF}{{model}}", mode="serialization")
    components["schemas"] = {**schemas["$defs"], **analytics.pop("$defs"), "Analytics": analytics, **_request_schemas(reader)}
    components["securitySchemes"] = {
        "key": {"type": "http", "scheme": "bearer", "description": "An API key. Ignored where the server requires none."}
    }
    for path in document["paths"].values():
        for operation in path.values():
            if "HTTPValidationError" in str(operation["responses"].get("422")):
                del operation["responses"]["422"]  # the framework's own; here it is a problem with status 400
    return document


def _request_schemas(reader: RequestReader) -> dict[str, Any]:
    """The bodies that ask for a video: one for each pipeline of each family, and which of them may be sent."""
    schemas: dict[str, Any] = {}
    for (family, pipeline), schema in reader.schemas.items():
        own = dict(schema)
        schemas |= own.pop("$defs", {})
        schemas[f"{family}.{pipeline}"] = own
    schemas["VideoRequest"] = {"anyOf": [ref(f"{family}.{pipeline}") for family, pipeline in reader.schemas]}
    schemas |= {
        "VideoForm": VIDEO_FORM,
        "EditRequest": _edit(VIDEO_ID),
        "EditForm": _edit(VIDEO_ID, BINARY),
        "ExtensionRequest": _extension(),
    }
    return _at_components(schemas)


TEXT, BINARY = {"type": "string", "minLength": 1}, {"type": "string", "format": "binary"}
VIDEO_ID = {
    "type": "object",
    "properties": {"id": {"type": "string", "description": "The id of a finished video."}},
    "required": ["id"],
    "additionalProperties": False,
}
VIDEO_FORM = {
    "type": "object",
    "description": "The fields of VideoRequest as text (objects and lists as JSON, or as object[field] and list[]) and media as files.",
    "properties": {"prompt": TEXT, "model": TEXT, **dict.fromkeys(URL_KEYS, BINARY)},
    "required": ["prompt"],
    "additionalProperties": True,
}


def _edit(*videos: dict[str, Any]) -> dict[str, Any]:
    return {
        "type": "object",
        "description": "Also takes the fields of pipeline ic_lora. Size and length default to those of the source video.",
        "properties": {"prompt": TEXT, "video": {"anyOf": list(videos)}},
        "required": ["prompt", "video"],
        "additionalProperties": True,
    }


def _extension() -> dict[str, Any]:
    schema = ExtensionFields.model_json_schema()
    return {**schema, "properties": {**schema["properties"], "video": VIDEO_ID}, "required": [*schema["required"], "video"]}


def _at_components(schema: Any) -> Any:
    """A model's references, to where the document has what they refer to. A default of null says only that a field may be absent."""
    if isinstance(schema, dict):
        return {
            name: value.replace("#/$defs/", REF) if name == "$ref" else _at_components(value)
            for name, value in schema.items()
            if (name, value) != ("default", None)
        }
    if isinstance(schema, list):
        return [_at_components(item) for item in schema]
    return schema
