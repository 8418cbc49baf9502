"""Test that errors raised in a route become problem documents."""

import asyncio

import httpx2
import pytest
from fastapi import FastAPI
from ray.serve.exceptions import BackPressureError
from starlette.exceptions import HTTPException

from aiprod_client.retries import is_temporary
from aiprod_components import errors as tree
from aiprod_components.errors import (
    AiprodError,
    BusyError,
    CheckpointError,
    InvalidMediaError,
    InvalidRequestError,
    UnavailableError,
    UnknownModelError,
)
from deployments.api.http import errors
from deployments.failures import Failure, failure_of, is_transient
from tests.support import error_kinds


def answer_to(error):
    api = FastAPI()
    errors.install(api)

    @api.get("/")
    async def fail():
        raise error

    async def get():
        transport = httpx2.ASGITransport(api, raise_app_exceptions=False)
        async with httpx2.AsyncClient(transport=transport, base_url="http://test") as client:
            return await client.get("/")

    return asyncio.run(get())


def test_the_body_is_a_problem_document_that_openai_s_client_can_read():
    answer = answer_to(InvalidMediaError("input_reference is not an image; send PNG", field="input_reference"))
    assert answer.status_code == 400 and answer.headers["content-type"] == "application/problem+json"
    assert answer.json() == {
        "type": "urn:aiprod:error:invalid_media",
        "title": "Bad Request",
        "status": 400,
        "detail": "input_reference is not an image; send PNG",
        "error": {
            "message": "input_reference is not an image; send PNG",
            "type": "invalid_request_error",
            "param": "input_reference",
            "code": "invalid_media",
        },
    }


STATUSES = [
    (InvalidRequestError("no"), 400, "invalid_request", None),
    (UnknownModelError("no"), 404, "model_not_found", None),
    (UnavailableError("later"), 503, "unavailable", "5"),
    (tree.StorageFullError("full"), 507, "storage_full", "120"),
    (tree.ModeratorBusyError("later", retry_after=1.5), 503, "moderation_unavailable", "2"),
    (BackPressureError(9, 8), 429, "queue_full", "5"),
    (HTTPException(413, "too much"), 413, "body_too_large", None),
    (HTTPException(415, "what"), 415, "unsupported_media_type", None),
    (tree.CancelledError("gone"), 499, "cancelled", None),
]


@pytest.mark.parametrize(("error", "status", "code", "retry_after"), STATUSES, ids=lambda value: type(value).__name__)
def test_each_kind_of_error_has_its_status(error, status, code, retry_after):
    answer = answer_to(error)
    assert (answer.status_code, answer.json()["error"]["code"], answer.headers.get("retry-after")) == (status, code, retry_after)


@pytest.mark.parametrize("error", [ValueError("/secret/path"), CheckpointError("/secret/path"), KeyError("secret")], ids=repr)
def test_what_nobody_foresaw_is_a_500_that_tells_nothing(error):
    answer = answer_to(error)
    told = answer.json()["error"]
    assert "log" in told.pop("message")
    assert answer.status_code == 500 and told == {"type": "server_error", "param": None, "code": "internal"}
    assert "secret" not in answer.text and "Traceback" not in answer.text


def test_the_retry_hints_of_every_error_follow_the_table_of_failures():
    for kind in [ValueError, *error_kinds.tree(AiprodError)]:
        error = kind("x")
        answer = answer_to(error)
        is_lasting = failure_of(error) in (Failure.PERMANENT, Failure.OBSTACLE)
        assert answer.is_error
        assert ("retry-after" in answer.headers) == (is_transient(error) or isinstance(error, BusyError)), kind  # as each 429
        assert (answer.headers.get("x-should-retry") == "false") == is_lasting, kind
        assert is_temporary(answer) != is_lasting, kind
