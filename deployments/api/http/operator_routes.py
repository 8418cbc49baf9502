"""Define the HTTP routes that need the API key scope `operator`. Each calls one operation of the operator service."""

from typing import Annotated

from fastapi import Query, Request
from fastapi.responses import JSONResponse, Response
from pydantic import ValidationError
from starlette.exceptions import HTTPException

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.pipelines.request.field_errors import explain
from deployments.api.http.bodies import read_body
from deployments.api.http.documents import BODY_ERRORS, JSON, openapi_body, openapi_responses, schema_ref
from deployments.api.http.routing import Authorized, Route, VideoId
from deployments.jobs.audit_log import Action
from deployments.service.auth import OPERATOR
from deployments.service.documents.operator import BulkFields, ListFields
from deployments.service.filters import Name
from deployments.service.operator import OperatorService
from deployments.service.pages import DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE
from deployments.service.parsing.body import Body

ROOT = "/v1/operator"


class OperatorRoutes:
    """Handles the operator's routes, one method each."""

    def __init__(self, service: OperatorService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        # What the OpenAPI document says about the routes. The numbers are the HTTP statuses of possible errors.
        page = openapi_responses({JSON: schema_ref("OperatorJobPage")}, 404)
        job = openapi_responses({JSON: schema_ref("OperatorJob")}, 404)
        bulk_body = openapi_body("BulkFields")
        bulk_result = openapi_responses({JSON: schema_ref("BulkResult")}, *BODY_ERRORS, 404, 507)
        status = openapi_responses({JSON: schema_ref("OperatorStatus")})
        status_after_post = openapi_responses({JSON: schema_ref("OperatorStatus")}, *BODY_ERRORS)
        audit_log_page = openapi_responses({JSON: schema_ref("OperatorActPage")}, 404)
        return [
            Route("GET", f"{ROOT}/status", self.get_operator_status, OPERATOR, status),
            Route("GET", f"{ROOT}/jobs", self.list_jobs, OPERATOR, page),
            Route("GET", f"{ROOT}/jobs/{{video_id}}", self.get_job, OPERATOR, job),
            Route("POST", f"{ROOT}/cancel", self.cancel_jobs, OPERATOR, bulk_result, bulk_body),
            Route("POST", f"{ROOT}/retry", self.retry_jobs, OPERATOR, bulk_result, bulk_body),
            Route("POST", f"{ROOT}/pause", self.pause_queue, OPERATOR, status_after_post),
            Route("DELETE", f"{ROOT}/pause", self.resume_queue, OPERATOR, status),
            Route("POST", f"{ROOT}/drain", self.drain_cluster, OPERATOR, status_after_post),
            Route("DELETE", f"{ROOT}/drain", self.undrain_cluster, OPERATOR, status),
            Route("GET", f"{ROOT}/log", self.list_acts, OPERATOR, audit_log_page),
        ]

    async def get_operator_status(self) -> Response:
        """Get whether the server is paused or drained, live jobs by tenant, and failures by code."""
        return JSONResponse(await self._service.status())

    async def list_jobs(
        self,
        caller: Authorized,
        query: Annotated[ListFields, Query()],
    ) -> Response:
        """List the jobs of all tenants, the newest first."""
        return JSONResponse(await self._service.list_jobs(query, caller=caller))

    async def get_job(self, caller: Authorized, video_id: VideoId) -> Response:
        """Get a job of any tenant."""
        return JSONResponse(await self._service.show_job(video_id, caller=caller))

    async def cancel_jobs(self, request: Request, caller: Authorized) -> Response:
        """Cancel up to 500 live jobs of any tenant.

        Without other filters than `tenant` and `key`, their batches are cancelled too.
        """
        return JSONResponse(await self._service.cancel(await _read_filters(request), caller=caller))

    async def retry_jobs(self, request: Request, caller: Authorized) -> Response:
        """Return up to 500 failed jobs to the queue, under their own ids.

        Cancelled jobs, and those that moderation has refused, are retried only if `ids`, `status`
        (cancelled) or `error` names them. The jobs of batches never are.
        """
        return JSONResponse(await self._service.retry(await _read_filters(request), caller=caller))

    async def pause_queue(self, request: Request, caller: Authorized) -> Response:
        """Start no more jobs on any cluster, also after a restart. New jobs are accepted, and wait."""
        await _refuse_fields(request)
        return JSONResponse(await self._service.set_paused(True, caller=caller))

    async def resume_queue(self, caller: Authorized) -> Response:
        """End a pause."""
        return JSONResponse(await self._service.set_paused(False, caller=caller))

    async def drain_cluster(self, request: Request, caller: Authorized) -> Response:
        """Let this cluster finish its jobs and start no more. It can stop once `held_jobs` is 0."""
        await _refuse_fields(request)
        return JSONResponse(await self._service.set_draining(True, caller=caller))

    async def undrain_cluster(self, caller: Authorized) -> Response:
        """Let a drained cluster start jobs again."""
        return JSONResponse(await self._service.set_draining(False, caller=caller))

    async def list_acts(
        self,
        after: Annotated[str | None, Query(description="The previous page's `last_id`.")] = None,
        limit: Annotated[int, Query(ge=1, le=MAX_PAGE_SIZE, description="Per page.")] = DEFAULT_PAGE_SIZE,
        action: Annotated[Action | None, Query(description="Return only such acts.")] = None,
        reads: Annotated[bool, Query(description="Return the acts `list` and `show` too.")] = True,
        id: Annotated[Name | None, Query(description="Return only acts whose id begins with this.")] = None,
    ) -> Response:
        """List what operators have done, the newest first."""
        return JSONResponse(await self._service.list_acts(after=after, limit=limit, action=action, reads=reads, id=id))


async def _read_filters(request: Request) -> BulkFields:
    body = await read_body(request)
    if not body.is_json:  # a form's blank fields count as not given, which would select more jobs
        raise HTTPException(415, f"content-type must be {JSON}, got a form")
    known = list(BulkFields.model_fields)
    _check_names(body, known=known, way_out=f"it takes {', '.join(known)}")
    try:
        return BulkFields.model_validate(body.fields)
    except ValidationError as error:
        raise explain(error, known=known) from error


async def _refuse_fields(request: Request) -> None:
    """Refuse a body such as {"tenant": "acme"}, whose sender does not mean to stop everyone."""
    body = await read_body(request, may_be_empty=True)
    _check_names(body, known=[], way_out="it affects all jobs, and takes no body")


def _check_names(body: Body, *, known: list[str], way_out: str) -> None:
    for name in body.fields:
        if name not in known:
            message = f"{shown(name)} is not a field of this route; {way_out}"
            raise InvalidRequestError(message, field=name[:60])
