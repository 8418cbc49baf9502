"""Give the ingress the methods that Ray Serve's gRPC proxy calls: one with the name of each RPC.

Each method calls `self.grpc_service`, and turns every exception into a gRPC status. Otherwise Serve would send the
traceback to the client.

An error's details travel in gRPC trailers, but Serve sends trailers only together with a message. So a failed call sends
an empty message too, which the client never sees:

- After a call with a single response, gRPC itself discards the empty message.
- After a stream, the front (our layer in Serve's proxy) discards it.

If a stream has not come through the front, nothing would discard the empty message. Such a stream raises an
exception instead, and the client gets the error without its structured details (google.rpc.Status).
"""

import asyncio
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager, nullcontext
from operator import attrgetter
from typing import Any

import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message
from ray.exceptions import TaskCancelledError
from ray.serve.grpc_util import RayServegRPCContext

from aiprod_client import video_pb2 as pb
from deployments.api.failed_requests import report_error
from deployments.api.grpc.errors import STATUS_TRAILER, EndedJobError, status_code_of, status_of
from deployments.api.grpc.health import HEALTH_RPCS
from deployments.api.request_metrics import CountedRequest, measure_request
from deployments.api.tracing import TRACED_RPCS, TRACEPARENT
from deployments.service.file_ranges import VIA_FRONT_KEY
from deployments.service.problems import Problem, problem_of
from deployments.telemetry.span_names import RPC_METHOD, RPC_STATUS, RPC_SYSTEM
from deployments.telemetry.traces import request_span

SERVICE = pb.DESCRIPTOR.services_by_name["VideoService"]
RPCS = SERVICE.methods

FindMethod = Callable[[Any], Callable[..., Any]]  # finds, in a deployment, the method that handles an RPC


def add_grpc_methods[Deployment: type](cls: Deployment) -> Deployment:
    """Decorate a deployment class: add a method for each RPC, which has the RPC's name and calls `self.grpc_service`."""
    # The RPCs of our VideoService, and those of gRPC's standard health service, each with the attribute that handles them.
    for handler_path, rpcs in (("grpc_service", RPCS), ("grpc_service.standard_health", HEALTH_RPCS)):
        for rpc in rpcs:
            wrap = _streaming if rpc.server_streaming else _unary
            find_method = attrgetter(f"{handler_path}.{method_of(rpc.name)}")
            setattr(cls, rpc.name, wrap(rpc.name, find_method))
    return cls


def method_of(rpc: str) -> str:
    """Return the name of the GrpcService method for an RPC: `create_video` for `CreateVideo`."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", rpc).lower()


def read_metadata(context: RayServegRPCContext, name: str) -> str | None:
    return dict(context.invocation_metadata()).get(name)


@contextmanager
def traced(context: RayServegRPCContext, *, rpc: str) -> Iterator[None]:
    """Trace a request that may create a video. As over HTTP, only a server error (5xx) marks the span as failed."""
    name = f"{SERVICE.full_name}/{rpc}"
    attributes = {RPC_SYSTEM: "grpc", RPC_METHOD: name}
    with request_span(read_metadata(context, TRACEPARENT), name, attributes) as request:
        code = grpc.StatusCode.CANCELLED
        try:
            yield
            code = grpc.StatusCode.OK
        except EndedJobError as ended:
            code = status_code_of(ended.problem)
            request.error = code.name if ended.status >= 500 else None
            raise
        except Exception as error:
            problem = problem_of(error)
            code = status_code_of(problem)
            request.error = code.name if problem.status >= 500 else None
            raise
        finally:
            request.attributes[RPC_STATUS] = code.name


# Serve passes the context by name, as `grpc_context`.
def _unary(rpc: str, find: FindMethod) -> Callable[..., Awaitable[Message]]:
    async def answer(self: Any, request: Message, grpc_context: RayServegRPCContext) -> Message:
        with _answering(grpc_context, rpc=rpc):
            return await find(self)(request, grpc_context)
        return Empty()  # after an error

    return answer


def _streaming(rpc: str, find: FindMethod) -> Callable[..., AsyncGenerator[Message]]:
    async def answer(self: Any, request: Message, grpc_context: RayServegRPCContext) -> AsyncGenerator[Message]:
        with _answering(grpc_context, rpc=rpc) as counted:
            async with aclosing(find(self)(request, grpc_context)) as messages:
                async for message in messages:
                    counted.answer(200)
                    yield message
        if counted.status == 200:
            return
        if read_metadata(grpc_context, VIA_FRONT_KEY) is None:
            # A class of this package would make the proxy import the package, which takes seconds.
            raise RuntimeError(f"{rpc} has ended with status {counted.status}")
        yield Empty()

    return answer


@contextmanager
def _answering(context: RayServegRPCContext, *, rpc: str) -> Iterator[CountedRequest]:
    """Count and trace a call. An exception ends here, and becomes the status in the context."""
    with measure_request("grpc", method_of(rpc)) as counted:
        try:
            with traced(context, rpc=rpc) if rpc in TRACED_RPCS else nullcontext():
                try:
                    yield counted
                except TaskCancelledError as error:  # the client has left while Serve read its stream
                    raise asyncio.CancelledError from error
            counted.answer(200)
        except EndedJobError as ended:
            _set_status(context, ended.problem)
            counted.answer(ended.status)
        except Exception as error:  # noqa: BLE001 the edge of the process: every error gets a status
            problem = report_error(error, request=rpc)
            _set_status(context, problem)
            counted.answer(problem.status)


def _set_status(context: RayServegRPCContext, problem: Problem) -> None:
    status = status_of(problem, request_id=dict(context.trailing_metadata()).get("request_id"))
    trailer: Any = STATUS_TRAILER, status.SerializeToString()  # Serve's annotation lacks bytes
    context.set_code(status_code_of(problem))
    context.set_details(status.message)
    context.set_trailing_metadata([trailer])
