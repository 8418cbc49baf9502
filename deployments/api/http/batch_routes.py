"""Define the HTTP routes for files and batches, compatible with OpenAI's API. Each route calls one method of `BatchService`."""

from collections.abc import AsyncGenerator
from typing import Annotated, Literal

from fastapi import Header, Path, Query, Request
from fastapi.responses import JSONResponse, Response
from starlette.datastructures import FormData, UploadFile
from starlette.exceptions import HTTPException
from starlette.formparsers import MultiPartException, MultiPartParser

from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.readers.video_probe import MAX_BYTES
from deployments.api.http.bodies import read_body, time_limited
from deployments.api.http.documents import BINARY_SCHEMA, BODY_ERRORS, JSON, openapi_body, openapi_responses, schema_ref
from deployments.api.http.downloads import ContentResponse
from deployments.api.http.routing import Authorized, Route
from deployments.jobs.files import MAX_FILES
from deployments.service.auth import READ, WRITE
from deployments.service.batch_input import MAX_FILE_BYTES, MAX_LINES
from deployments.service.batches import BYTES, JSON_LINES, BatchService
from deployments.service.filters import Name
from deployments.service.idempotency import MAX_IDEMPOTENCY_KEY_LENGTH
from deployments.service.pages import DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE
from deployments.service.parsing.body import parse_form
from deployments.service.temporary_space import report_full_temp_disk
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.file_names import content_disposition

FORM = "multipart/form-data"
FORM_OVERHEAD_BYTES = 10_000  # bytes that an upload's form may have in addition to the file

FileId = Annotated[str, Path(description="The file's id.")]
BatchId = Annotated[str, Path(description="The batch's id.")]
After = Annotated[str | None, Query(description="The previous page's `last_id`. The list continues after that item.")]
BatchIdempotencyKey = Annotated[
    str | None,
    Header(
        min_length=1,
        max_length=MAX_IDEMPOTENCY_KEY_LENGTH,
        description="Makes a retry safe: a request with the same key and body returns the same batch.",
    ),
]


class BatchRoutes:
    """Handles the routes for files and batches, one method each."""

    def __init__(self, service: BatchService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        """Return the routes, each with the scope (READ or WRITE) that an API key needs, and its OpenAPI description."""
        file_schema = {JSON: schema_ref("File")}
        batch_schema = {JSON: schema_ref("Batch")}
        form_body = {"requestBody": {"required": True, "content": {FORM: {"schema": schema_ref("FileForm")}}}}
        # Each route's responses: the content on success, followed by the HTTP statuses of the route's errors.
        files = openapi_responses({JSON: schema_ref("FilePage")}, 404)
        deleted = openapi_responses({JSON: schema_ref("DeletedFile")}, 404, 409)
        content = openapi_responses(dict.fromkeys((JSON_LINES, BYTES), BINARY_SCHEMA), 404)
        created = openapi_responses(batch_schema, *BODY_ERRORS, 404, 422, 507)
        batches = openapi_responses({JSON: schema_ref("BatchPage")}, 404)
        cancelled = openapi_responses(batch_schema, 404, 409)
        results = openapi_responses({JSON: schema_ref("BatchResults")}, 404)
        return [
            Route("POST", "/v1/files", self.create_file, WRITE, openapi_responses(file_schema, *BODY_ERRORS, 507), form_body),
            Route("GET", "/v1/files", self.list_files, READ, files),
            Route("GET", "/v1/files/{file_id}", self.get_file, READ, openapi_responses(file_schema, 404)),
            Route("DELETE", "/v1/files/{file_id}", self.delete_file, WRITE, deleted),
            Route("GET", "/v1/files/{file_id}/content", self.download_file, READ, content),
            Route("POST", "/v1/batches", self.create_batch, WRITE, created, openapi_body("BatchFields")),
            Route("GET", "/v1/batches", self.list_batches, READ, batches),
            Route("GET", "/v1/batches/{batch_id}", self.get_batch, READ, openapi_responses(batch_schema, 404)),
            Route("POST", "/v1/batches/{batch_id}/cancel", self.cancel_batch, WRITE, cancelled),
            Route("GET", "/v1/batches/{batch_id}/results", self.list_batch_results, READ, results),
        ]

    async def create_file(self, request: Request, caller: Authorized) -> Response:
        """Upload a media file, or the requests of a batch: at most 50,000 JSON lines and 200 MB, stored in UTF-8 with Unix line ends."""
        with self._service.reserve_upload(caller) as charge:
            form = await _read_form(request, charge)
            try:
                if not isinstance(file := form.get("file"), UploadFile):
                    message = "file is required; send it as a file of the form, as in curl -F file=@requests.jsonl"
                    raise InvalidRequestError(message, field="file")
                fields = parse_form([(name, value) for name, value in form.multi_items() if isinstance(value, str)]).fields
                if fields.get("purpose") == "batch" and (file.size or 0) > MAX_FILE_BYTES:
                    raise HTTPException(413, f"the file must be at most {MAX_FILE_BYTES} bytes; split it into several batches")
                return JSONResponse(await self._service.create_file(file.file, fields, filename=file.filename or "", caller=caller))
            finally:
                await form.close()

    async def list_files(
        self,
        caller: Authorized,
        after: After = None,
        limit: Annotated[int, Query(ge=1, le=MAX_FILES, description="Files per page.")] = MAX_FILES,
        order: Annotated[Literal["asc", "desc"], Query(description="Sort order, by creation time.")] = "desc",
        purpose: Annotated[str | None, Query(description="Return only those of this purpose.")] = None,
    ) -> Response:
        """List your files, one page at a time."""
        return JSONResponse(await self._service.list_files(caller=caller, after=after, limit=limit, order=order, purpose=purpose))

    async def get_file(self, caller: Authorized, file_id: FileId) -> Response:
        """Get a file's name, size and times."""
        return JSONResponse(await self._service.get_file(file_id, caller=caller))

    async def delete_file(self, caller: Authorized, file_id: FileId) -> Response:
        """Delete a file, unless a batch is reading it."""
        return JSONResponse(await self._service.delete_file(file_id, caller=caller))

    async def download_file(self, request: Request, caller: Authorized, file_id: FileId) -> Response:
        """Download a file."""
        content = await self._service.content(file_id, caller=caller)
        headers = {"content-length": str(content.size), "content-disposition": content_disposition(content.name)}
        return ContentResponse(content, headers, end=0 if request.method == "HEAD" else content.size)

    async def create_batch(self, request: Request, caller: Authorized, idempotency_key: BatchIdempotencyKey = None) -> Response:
        """Create a batch, which makes a video for each line of a file while replicas have nothing else to do."""
        return JSONResponse(await self._service.create((await read_body(request)).fields, caller=caller, idempotency_key=idempotency_key))

    async def list_batches(
        self,
        caller: Authorized,
        after: After = None,
        limit: Annotated[int, Query(ge=1, le=MAX_PAGE_SIZE, description="Per page.")] = DEFAULT_PAGE_SIZE,
        id: Annotated[Name | None, Query(description="Return only batches whose id begins with this.")] = None,
    ) -> Response:
        """List your batches, the newest first."""
        return JSONResponse(await self._service.list(caller=caller, after=after, limit=limit, id=id))

    async def get_batch(self, caller: Authorized, batch_id: BatchId) -> Response:
        """Get a batch's status and progress."""
        return JSONResponse(await self._service.get(batch_id, caller=caller))

    async def cancel_batch(self, caller: Authorized, batch_id: BatchId) -> Response:
        """Cancel a batch. It is `cancelling` until its files are written; finished videos stay."""
        return JSONResponse(await self._service.cancel(batch_id, caller=caller))

    async def list_batch_results(
        self,
        caller: Authorized,
        batch_id: BatchId,
        after: Annotated[int, Query(ge=0, le=MAX_LINES, description="How many results you have already.")] = 0,
    ) -> Response:
        """Get the next 100 results of a batch that runs. Once it has ended, this is empty, and its files have all. Not in OpenAI's API."""
        return JSONResponse(await self._service.results(batch_id, caller=caller, after=after))


async def _read_form(request: Request, charge: ChargeBytes) -> FormData:
    """Read a form whose one file goes to the disk. Raises InvalidRequestError, or HTTPException 408, 413 or 415."""
    if not (kind := request.headers.get("content-type", "")).lower().startswith(FORM):
        raise HTTPException(415, f"content-type must be {FORM}, got {kind[:60]!r}")
    said = request.headers.get("content-length", "")
    _check_size(int(said) if said.isdecimal() else 0)

    async def chunks() -> AsyncGenerator[bytes]:
        size = 0
        async for chunk in Request(request.scope, time_limited(request.receive)).stream():
            _check_size(size := size + len(chunk))
            charge(len(chunk))
            yield chunk

    try:
        with report_full_temp_disk():
            return await MultiPartParser(request.headers, chunks(), max_files=1, max_fields=10).parse()
    except MultiPartException as error:
        raise InvalidRequestError(f"the body is not a valid form: {error.message}; send one file, and the field purpose") from error


def _check_size(size: int) -> None:
    if size > MAX_BYTES + FORM_OVERHEAD_BYTES:
        raise HTTPException(413, f"a medium must be at most {MAX_BYTES} bytes, and a batch {MAX_FILE_BYTES}; send a smaller file")
