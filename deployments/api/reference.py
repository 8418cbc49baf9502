"""Generate the API reference from the OpenAPI document.

Run `python -m deployments.api.reference > docs/reference/api.md`.
"""

import json
import sys
from collections.abc import Iterable, Iterator, Mapping
from tempfile import TemporaryDirectory
from typing import Any, cast

from aiprod_components.architectures import make_family
from deployments.api.http.app import make_app
from deployments.api.http.documents import COMMON_ERRORS, PROBLEM, STATUS_MEANINGS
from deployments.api.http.server_routes import ClusterStatus
from deployments.config.settings import ApiArgs
from deployments.service.catalogue import UPLOAD_LIMITS
from deployments.service.dispatchers import Dispatchers
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.videos import VideoService
from deployments.storage.stores import open_storage

# HEAD, VIDEO_FIELDS and UPLOADS are the handwritten parts of the page, in Markdown.
HEAD = """# The HTTP API

Generated from the server's OpenAPI document (`GET /openapi.json`) by `python -m deployments.api.reference > docs/reference/api.md`.

## Errors

Errors are `application/problem+json`: an RFC 9457 document with OpenAI's error object under `error` ([Problem](#problem)). Each route lists
the errors that it may answer; those marked * apply to every route under `/v1/`.

A transient error has the header `retry-after`, in seconds. The header `x-should-retry: false` tells clients not to try again by themselves.
It comes with every permanent error, and with transient ones that take hours or an operator, such as a used-up quota or a full disk.

| status | meaning |
|---|---|"""
VIDEO_FIELDS = """# Fields of a video request

These fields form the body of `POST /v1/videos`, `/v1/videos/sync` and `/v1/plans`. The table is for the model `miniature`.
`GET /v1/models` lists the fields, defaults and limits of every served model.
The fields of SGLang, vLLM-Omni, LiteLLM and OpenRouter are [translated](../moving.md#fields). Unknown fields are refused.

**Media.** Send an image, a video or audio as a file in a multipart form, or as a URL. The URL can be in an object (`{"image_url": …}`),
stand alone as a string, or be in the format of a chat message's part (`{"type": "image_url", …}`).
It is a data URL (`data:…;base64,…`), or `https://…` if the operator allows the server to download it (the setting `outgoing`).

**Empty values.** A field that is null, blank or an empty file counts as not given. There are two exceptions.
An empty or blank `negative_prompt` means no negative prompt. `{}` as `projected_guidance` or `audio_guidance` means that guidance with
its own defaults. A `seed` of -1 means a random seed.

**Size and length.** You may send `width` and `height` instead of `size`. Without `size`, or with `auto`, an uploaded image or video
determines the [shape](../videos/uploads.md#the-shape-of-the-video).

If a length or size is within the model's limits but the model cannot make it exactly, the nearest one is used, and the response's
`warnings` say so. With `strict`, the request is refused instead. The sizes that OpenAI's clients offer become the nearest size even if
they are beyond the limits. Any change of `num_frames` gives a warning, but `seconds` may differ by one frame without one.
For example, 5 seconds at 16 fps become 81 frames, and the response says `"seconds": "5.0625"`.

"""
UPLOADS = f"""Uploads have at most {UPLOAD_LIMITS["picture_bytes"] / 1e6:g} MB (images) or {UPLOAD_LIMITS["video_bytes"] / 1e6:g} MB \
(videos and audio).
See [uploads](../videos/uploads.md) for their other limits, and for the ways to send large files."""


def make_reference(document: Mapping[str, Any]) -> str:
    """Render the OpenAPI document as a Markdown page."""
    schemas = document["components"]["schemas"]
    # A schema with a dot in its name describes one kind of video request.
    requests = {name.partition(".")[2]: schema for name, schema in schemas.items() if "." in name}
    others = {name: schema for name, schema in schemas.items() if "." not in name and name != "VideoRequest"}
    errors = (f"| {status}{' *' if status in COMMON_ERRORS else ''} | {meaning} |" for status, meaning in STATUS_MEANINGS.items())
    return "\n".join([HEAD, *errors, "", *_routes(document), *_request_fields(requests), *_schemas(others)]) + "\n"


def _routes(document: Mapping[str, Any]) -> Iterator[str]:
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            yield f"## {method.upper()} {path}\n\n{operation['description']}\n"
            parameters = (
                f"| `{each['name']}` | {each['in']} | {each.get('description', '')} |" for each in operation.get("parameters", ())
            )
            yield from _table("| parameter | in | description |", parameters)
            if content := operation.get("requestBody", {}).get("content"):
                yield f"Body: {_contents(content)}.\n"
            yield from _answers(operation["responses"])


def _answers(responses: Mapping[str, Any]) -> Iterator[str]:
    errors = [status for status, answer in sorted(responses.items()) if PROBLEM in answer.get("content", {})]
    for status, answer in sorted(responses.items()):
        if status not in errors:
            content = _contents(answer.get("content", {}))
            yield f"Returns {content}.\n" if status == "200" else f"{status}: {answer['description']}\n"
            headers = (f"| `{name}` | {header['description']} |" for name, header in answer.get("headers", {}).items())
            yield from _table("| header of the answer | |", headers)
    if own := [status for status in errors if int(status) not in COMMON_ERRORS]:
        yield f"Errors: {', '.join(own)}.\n"


def _table(header: str, rows: Iterable[str]) -> Iterator[str]:
    """Render a table, unless it has no rows."""
    if lines := list(rows):
        yield f"{header}\n{'|---' * (header.count('|') - 1)}|"
        yield from [*lines, ""]


def _contents(content: Mapping[str, Any]) -> str:
    """List media types, each with a link to its schema."""
    return " or ".join(f"`{kind}`{_schema_link(inner)}" for kind, inner in content.items())


def _schema_link(content: Mapping[str, Any]) -> str:
    reference = content.get("schema", {}).get("$ref")
    return f" ({_link(reference)})" if reference else ""


def _link(reference: str) -> str:
    name = reference.rpartition("/")[2]
    return f"[{name}](#{'fields-of-a-video-request' if name == 'VideoRequest' else name.lower()})"


def _request_fields(pipelines: Mapping[str, Any]) -> Iterator[str]:
    """Render one table for all pipelines: a row for each field, and for each default or description that a field has."""
    yield f"{VIDEO_FIELDS}{UPLOADS}\n"
    rows: dict[str, list[str]] = {}
    for pipeline, schema in pipelines.items():
        for row in _field_rows(schema):
            rows.setdefault(row.replace(pipeline, "PIPELINE"), []).append(pipeline)
    lines = (f"{row} {'all' if len(names) == len(pipelines) else ', '.join(names)} |" for row, names in sorted(rows.items()))
    yield from _table("| field | type | default | description | pipelines |", lines)


def _schemas(schemas: Mapping[str, Any]) -> Iterator[str]:
    yield "# Other schemas\n"
    for name, schema in schemas.items():
        yield f"## {name}\n"
        if description := schema.get("description"):
            yield f"{description}\n"
        yield from _table("| field | type | default | description |", _field_rows(schema))


def _field_rows(schema: Mapping[str, Any]) -> Iterator[str]:
    for field, inner in schema.get("properties", {}).items():
        default = "required" if field in schema.get("required", ()) else _default(inner)
        yield f"| `{field}` | {_type(inner)} | {default} | {inner.get('description', '')} |"


def _default(schema: Mapping[str, Any]) -> str:
    return f"`{json.dumps(schema['default'])}`" if schema.get("default") not in (None, "") else ""


def _type(schema: Mapping[str, Any]) -> str:
    if "$ref" in schema:
        return _link(schema["$ref"])
    if "anyOf" in schema:
        return " or ".join(_type(option) for option in schema["anyOf"])
    if "enum" in schema or "const" in schema:
        return ", ".join(f"`{value}`" for value in schema.get("enum", [schema.get("const")]))
    if schema.get("type") == "array":
        maximum = f"up to {schema['maxItems']} " if schema.get("maxItems") not in (None, schema.get("minItems")) else ""
        return f"list of {maximum}{_type(schema.get('items', {}))}"
    kind = schema.get("type", "any")
    signs = {"minimum": "≥", "exclusiveMinimum": ">", "maximum": "≤", "exclusiveMaximum": "<"}
    bounds = ", ".join(f"{sign} {schema[key]}" for key, sign in signs.items() if key in schema)
    longest = f", at most {schema['maxLength']} characters" if "maxLength" in schema else ""
    return f"{' or '.join(kind) if isinstance(kind, list) else kind} {bounds}".strip() + longest


def describe_miniature() -> dict[str, Any]:
    """Return the OpenAPI document of a server that serves only the miniature."""
    miniature = make_family("miniature")
    reader = RequestReader({miniature.name: miniature})
    with TemporaryDirectory() as folder:
        args = ApiArgs.model_validate({"families": [{"name": miniature.name}], "data": folder, "keys": True})
        service = VideoService(args, reader, open_storage(args), Dispatchers(_nothing, _nothing, cast(Any, None)))
        return make_app(service, reader, ClusterStatus(_nothing, _nothing, _nothing, _nothing)).openapi()


async def _nothing(*arguments: Any) -> Any:
    """Stand in for the cluster, which is never queried here."""


if __name__ == "__main__":
    sys.stdout.write(make_reference(describe_miniature()))
