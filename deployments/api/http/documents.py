"""Complete the OpenAPI document with the types of request and response bodies, and with the errors of each route."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, NotRequired, TypedDict

from fastapi import FastAPI
from fastapi.openapi.utils import get_openapi
from pydantic import BaseModel, Field, TypeAdapter

from aiprod_components.values import AUDIO_TYPES, NPY_TYPE
from deployments.jobs.analytics import Analytics
from deployments.service.documents.batches import Batch, BatchFields, BatchResults, DeletedFile, File, FileForm
from deployments.service.documents.catalogue import ModelInfo, ModelList, VideoPlan
from deployments.service.documents.images import Images
from deployments.service.documents.operator import BulkFields, BulkResult, OperatorAct, OperatorJob, OperatorStatus
from deployments.service.documents.videos import DeletedVideo, OpenRouterVideo, Video
from deployments.service.follower import MAX_ID_LENGTH, MAX_IN_FLIGHT, EndedVideos
from deployments.service.links import LinkedVideo, LinkFields, VideoLinks
from deployments.service.names import Names
from deployments.service.pages import Page
from deployments.service.parsing.derived_requests import ExtensionFields, FinishFields, RemixFields
from deployments.service.parsing.films import film_schema
from deployments.service.parsing.image_requests import ImageFields
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.parsing.uploads import URL_KEYS
from deployments.service.problems import ProblemDocument
from deployments.service.reports.live_graph import TenantGraph
from deployments.service.reports.timelines import TimelineList
from deployments.service.reports.usage import UsageReport
from deployments.service.stored_requests import StoredRequest

JSON = "application/json"
PROBLEM = "application/problem+json"
SCHEMA_REF_PREFIX = "#/components/schemas/"  # prefix of a reference to a named schema
TEXT_SCHEMA = {"type": "string", "minLength": 1}  # schema of a non-empty string
BINARY_SCHEMA = {"type": "string", "format": "binary"}  # schema of a file's bytes
FILE_TYPES = ("video/mp4", "image/png", "image/webp", "image/jpeg", *AUDIO_TYPES.values(), NPY_TYPE)
FILE_CONTENT = dict.fromkeys(FILE_TYPES, BINARY_SCHEMA)  # content of a response that is a file: a schema for each media type


class VideoIds(BaseModel, extra="forbid"):
    """The video jobs to wait for."""

    ids: list[Annotated[str, Field(max_length=MAX_ID_LENGTH)]] = Field(
        min_length=1, max_length=MAX_IN_FLIGHT, description=f"1 to {MAX_IN_FLIGHT} ids."
    )


class Liveness(TypedDict):
    """Confirms that the process runs."""

    status: Literal["alive"]


class Readiness(TypedDict):
    """Says whether the server can make videos."""

    status: Literal["ready", "starting", "failed"]
    applications: Annotated[dict[str, str], Field(description="The status of each Ray Serve application, by name.")]
    unplaced: NotRequired[Annotated[dict[str, str], Field(description="The stages that no node can host, each with the reason.")]]
    warning: NotRequired[str]
    error: NotRequired[Annotated[str, Field(description="Why the server has failed and needs a restart.")]]


ANALYTICS = TypeAdapter(Analytics)
# The types of request and response bodies, by their schema names in the document. Nested types are added automatically.
SCHEMAS: Mapping[str, Any] = {
    "VideoPage": Page[Video],
    "VideoIds": VideoIds,
    "EndedVideos": EndedVideos,
    "DeletedVideo": DeletedVideo,
    "StoredRequest": StoredRequest,
    "OpenRouterVideo": OpenRouterVideo,
    "LinkFields": LinkFields,
    "VideoLinks": VideoLinks,
    "LinkedVideo": LinkedVideo,
    "RemixFields": RemixFields,
    "FinishFields": FinishFields,
    "ImageFields": ImageFields,
    "Images": Images,
    "FileForm": FileForm,
    "FilePage": Page[File],
    "DeletedFile": DeletedFile,
    "BatchFields": BatchFields,
    "BatchPage": Page[Batch],
    "BatchResults": BatchResults,
    "ModelList": ModelList,
    "ModelInfo": ModelInfo,
    "VideoPlan": VideoPlan,
    "Graph": TenantGraph,
    "TimelineList": TimelineList,
    "UsageReport": UsageReport,
    "Names": Names,
    "OperatorStatus": OperatorStatus,
    "OperatorJobPage": Page[OperatorJob],
    "BulkFields": BulkFields,
    "BulkResult": BulkResult,
    "OperatorActPage": Page[OperatorAct],
    "Liveness": Liveness,
    "Readiness": Readiness,
    "Problem": ProblemDocument,
}
STATUS_MEANINGS = {
    400: "Invalid request. `detail` says what is wrong and how to fix it, `error.param` names the field.",
    401: "The API key is missing, unknown, expired or revoked.",
    403: "The API key lacks the scope that this needs, or a signed link is altered or expired.",
    404: "Not found.",
    408: "The body has stopped arriving.",
    409: "The status of the video or the batch does not allow this.",
    413: "The body is too large.",
    415: "The content type is not supported.",
    416: "The range lies outside the file.",
    422: "The idempotency key was used with another body.",
    429: "A rate limit, queue limit or quota is reached. Retry after the time in `retry-after`.",
    500: "The server failed. Its log has the details under this request's id.",
    503: "A part of the server is unavailable. Retry after the time in `retry-after`.",
    507: "The server's disk is nearly full, so it takes no new work. Deleting videos or files frees space.",
}
COMMON_ERRORS = (400, 401, 403, 429, 500, 503)
BODY_ERRORS = (408, 413, 415)  # error statuses of any request with a body
CREATE_ERRORS = (*BODY_ERRORS, 404, 409, 422, 507)  # error statuses of a request that creates a job
TAGS = {
    "/v1/videos": "Videos",
    "/v1/plans": "Videos",
    "/v1/images": "Images",
    "/v1/files": "Batches",
    "/v1/batches": "Batches",
    "/v1/model": "Models",
    "/v1/operator": "Operator",
    "/v1/openrouter": "OpenRouter",
    "/": "Server",
}
SERVERS = [{"url": "/", "description": "The server that this document comes from."}]


def schema_ref(name: str) -> dict[str, Any]:
    return {"$ref": f"{SCHEMA_REF_PREFIX}{name}"}


def openapi_responses(
    media: dict[str, dict[str, Any]], *problems: int, headers: Mapping[str, str] | None = None
) -> dict[int | str, dict[str, Any]]:
    """Describe a route's responses: its content by media type, its headers, and its errors besides those of COMMON_ERRORS."""
    success: dict[str, Any] = {"description": "Success.", "content": {kind: {"schema": schema} for kind, schema in media.items()}}
    if headers:
        success["headers"] = {name: {"schema": {"type": "string"}, "description": text} for name, text in headers.items()}
    return {200: success, **{status: problem_answer(status) for status in (*problems, *COMMON_ERRORS)}}


def problem_answer(status: int) -> dict[str, Any]:
    headers = {"retry-after": {"schema": {"type": "string"}, "description": "Seconds to wait."}} if status in (429, 503, 507) else {}
    return {"description": STATUS_MEANINGS[status], "content": {PROBLEM: {"schema": schema_ref("Problem")}}, "headers": headers}


def openapi_body(schema: str, form: str | None = None, *, required: bool = True) -> dict[str, Any]:
    """Describe a route's request body, as JSON and optionally as a form."""
    content = {
        kind: {"schema": schema_ref(name)} for kind, name in {"application/json": schema, "multipart/form-data": form}.items() if name
    }
    return {"requestBody": {"required": required, "content": content}}


def tag_of(path: str) -> str:
    """Return the group of a route, by the first parts of its path that have one."""
    return next(tag for start, tag in TAGS.items() if path.startswith(start))


def describe_api(app: FastAPI, reader: RequestReader) -> dict[str, Any]:
    """Return the OpenAPI document of this server."""
    document = get_openapi(title=app.title, version=app.version, description=app.description, routes=app.routes, servers=SERVERS)
    components: dict[str, Any] = document.setdefault("components", {})
    analytics = ANALYTICS.json_schema(ref_template=f"{SCHEMA_REF_PREFIX}{{model}}", mode="serialization")
    components["schemas"] = {**_named_schemas(), **analytics.pop("$defs"), "Analytics": analytics, **_request_schemas(reader)}
    components["securitySchemes"] = {
        "key": {"type": "http", "scheme": "bearer", "description": "An API key. Ignored where the server requires none."}
    }
    for path in document["paths"].values():
        for operation in path.values():
            if "HTTPValidationError" in str(operation["responses"].get("422")):
                del operation["responses"]["422"]  # the framework's own; here it is a problem with status 400
    return document


def _named_schemas() -> dict[str, Any]:
    """Describe the types of SCHEMAS and those inside them, sorted by name."""
    schemas: dict[str, Any] = {}
    for name, kind in SCHEMAS.items():
        schema = TypeAdapter(kind).json_schema(ref_template=f"{SCHEMA_REF_PREFIX}{{model}}")
        schemas |= schema.pop("$defs", {})
        schemas[name] = {**schema, "title": name}
    return dict(sorted(schemas.items()))


def _request_schemas(reader: RequestReader) -> dict[str, Any]:
    """Describe the bodies of video requests: one for each pipeline of each family, and which of them may be sent."""
    schemas: dict[str, Any] = {}
    for (family, pipeline), schema in reader.schemas.items():
        own = dict(schema)
        schemas |= own.pop("$defs", {})
        schemas[f"{family}.{pipeline}"] = own
    film = film_schema()
    schemas |= film.pop("$defs") | {"FilmRequest": film}
    names = [*(f"{family}.{pipeline}" for family, pipeline in reader.schemas), "FilmRequest"]
    schemas["VideoRequest"] = {"anyOf": list(map(schema_ref, names))}
    schemas |= {
        "VideoForm": VIDEO_FORM,
        "EditRequest": _edit(VIDEO_ID),
        "EditForm": _edit(VIDEO_ID, BINARY_SCHEMA),
        "ExtensionRequest": _extension(),
    }
    return _at_components(schemas)


VIDEO_ID = {
    "type": "object",
    "properties": {"id": {"type": "string", "description": "The id of a finished video."}},
    "required": ["id"],
    "additionalProperties": False,
}
VIDEO_FORM = {
    "type": "object",
    "description": "The fields of VideoRequest as text (objects and lists as JSON, or as object[field] and list[]) and media as files.",
    "properties": {"prompt": TEXT_SCHEMA, "model": TEXT_SCHEMA, **dict.fromkeys(URL_KEYS, BINARY_SCHEMA)},
    "required": ["prompt"],
    "additionalProperties": True,
}


def _edit(*videos: dict[str, Any]) -> dict[str, Any]:
    return {
        "type": "object",
        "description": "Also takes the fields of pipeline ic_lora. Shape and length default to those of the source video.",
        "properties": {"prompt": TEXT_SCHEMA, "video": {"anyOf": list(videos)}},
        "required": ["prompt", "video"],
        "additionalProperties": True,
    }


def _extension() -> dict[str, Any]:
    schema = ExtensionFields.model_json_schema()
    return {**schema, "properties": {**schema["properties"], "video": VIDEO_ID}, "required": [*schema["required"], "video"]}


def _at_components(schema: Any) -> Any:
    """Point a model's references at the document's components. A default of null says only that a field may be absent."""
    if isinstance(schema, dict):
        return {
            name: value.replace("#/$defs/", SCHEMA_REF_PREFIX) if name == "$ref" else _at_components(value)
            for name, value in schema.items()
            if (name, value) != ("default", None)
        }
    if isinstance(schema, list):
        return [_at_components(item) for item in schema]
    return schema
