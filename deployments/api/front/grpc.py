"""Wrap the gRPC handlers of Serve's proxy, to add admission control and to send large files from the proxy itself.

Serve registers a gRPC service by calling the functions that its config lists in `grpc_servicer_functions`. Usually that
is a function that protoc has generated. Our config lists `add_video_service` instead, which installs the wrappers.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from ray.serve.exceptions import RequestCancelledError

from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import add_VideoServiceServicer_to_server
from aiprod_components.errors import AiprodError, OverloadedError, UnavailableError
from deployments import ray_internals
from deployments.addresses import Address, is_wildcard, join_address
from deployments.api.bearer import bearer_key
from deployments.api.front.admission import Slot
from deployments.api.front.front import KEYLESS_TENANTS, Front, get_process_front
from deployments.api.grpc.errors import STATUS_TRAILER, status_code_of, status_of
from deployments.api.grpc.file_chunks import FileChunks
from deployments.api.leaving import is_behind_haproxy
from deployments.api.peer_users import IS_OWNER_KEY, is_owners_call
from deployments.head.listeners import close_wildcard_listeners, single_listen_host
from deployments.service.file_ranges import VIA_FRONT_KEY
from deployments.service.problems import problem_of

SERVICE = pb.DESCRIPTOR.services_by_name["VideoService"]
HEALTH_RPC = "Health"  # the RPC of health checks, which have their own admission queue
# RPCs that may wait for a long time before they send their first message. Admission control is told so, because it
# counts a request as active until the response begins.
BLOCKING_RPCS = ("CancelVideo", "GenerateImages", "StreamVideo", "CreateVideos", "FollowVideos", "GetUsage")
# The name that gRPC and Serve give to each kind of RPC. The key is (the client streams, the server streams).
RPC_KINDS = {
    (False, False): "unary_unary",
    (False, True): "unary_stream",
    (True, False): "stream_unary",
    (True, True): "stream_stream",
}

# Serve's handler of an RPC. Its arguments are the request (or a stream of requests) and gRPC's context.
# It returns or yields serialized messages.
Forward = Callable[[Any, Any], Any]


def add_video_service(servicer: object, server: grpc.aio.Server) -> None:
    """Register the video service with the gRPC server of Serve's proxy."""
    if is_behind_haproxy():  # HAProxy replaces Serve's proxy, so the service is registered unchanged
        add_VideoServiceServicer_to_server(servicer, server)
        return
    # Serve offers no public way to wrap its handlers, so we call private methods, whose names are in `ray_internals`.
    # This call stops Serve from replacing our service's handlers with its own.
    getattr(server, ray_internals.keep_handlers_method)(SERVICE.full_name)
    address = _listen_on_own_host(server)
    logging.getLogger("asyncio").addFilter(_should_log)  # hides a harmless traceback when a client cancels a stream

    def forward_of(rpc: MethodDescriptor) -> Forward:
        """Return Serve's own handler of an RPC, which forwards the call to an ingress."""
        kind = ray_internals.grpc_streaming_type.load()(_kind_of(rpc))  # converts the name from RPC_KINDS to Serve's enum
        return getattr(server, ray_internals.make_handler_method)(f"/{SERVICE.full_name}/{rpc.name}", kind)

    # The "front" holds this proxy's admission queues.
    server.add_generic_rpc_handlers([front_handlers(get_process_front(), forward_of, address=address)])


def _listen_on_own_host(server: grpc.aio.Server) -> Address | None:
    """Rebind a gRPC server that has not started yet from all interfaces to the host that `aiprod serve` was given.

    Return the new address, or None if the server still listens on all interfaces.
    """
    host = single_listen_host()
    if host is None or is_wildcard(host):
        return None
    for port in close_wildcard_listeners():
        return host, server.add_insecure_port(join_address(host, port))
    return None


def _should_log(record: logging.LogRecord) -> bool:
    """Filter the log: return False for the harmless traceback that Serve causes when a client cancels a streaming call."""
    return not (record.exc_info and isinstance(record.exc_info[1], RequestCancelledError | StopAsyncIteration))


def front_handlers(
    front: Front, forward_of: Callable[[MethodDescriptor], Forward], *, address: Address | None = None
) -> grpc.GenericRpcHandler:
    """Return the handlers of all RPCs, for a server that listens at one `address`, or at all."""
    handlers: dict[str, Any] = {}
    for rpc in SERVICE.methods:
        own = _Rpc(rpc, forward_of(rpc), front, address)
        make = getattr(grpc, f"{_kind_of(rpc)}_rpc_method_handler")
        handlers[rpc.name] = make(own.stream if rpc.server_streaming else own.answer, GetMessageClass(rpc.input_type).FromString)
    return grpc.method_handlers_generic_handler(SERVICE.full_name, handlers)


def _kind_of(rpc: MethodDescriptor) -> str:
    return RPC_KINDS[rpc.client_streaming, rpc.server_streaming]


class _Rpc:
    """Makes each call of one RPC wait for a slot, and sends the files that its response names."""

    def __init__(self, rpc: MethodDescriptor, forward: Forward, front: Front, address: Address | None) -> None:
        self._address = address
        self._name = rpc.name
        self._answer_class: Any = GetMessageClass(rpc.output_type)
        self._forward = forward
        self._front = front

    async def answer(self, request: Any, context: Any) -> bytes:
        async with self._slot(request, context) as (_, tenant):
            return await self._forward(request, self._mark(context, tenant))

    async def stream(self, request: Any, context: Any) -> None:
        async with (
            self._slot(request, context) as (slot, tenant),
            _cancelling(self._forward(request, self._mark(context, tenant))) as messages,
        ):
            async for message in messages:
                slot.end()
                only_brings_status = not message and context.code()
                if (chunks := FileChunks.parse(message)) is not None:
                    await self._send(chunks, context, tenant)
                elif not only_brings_status:
                    await context.write(message)

    def _mark(self, context: Any, tenant: str) -> "_Marked":
        """Look for the client's user here, since the ingress may be on another machine."""
        return _Marked(context, is_owner=tenant in KEYLESS_TENANTS and is_owners_call(context.peer(), self._address))

    @asynccontextmanager
    async def _slot(self, request: Any, context: Any) -> AsyncIterator[tuple[Slot, str]]:
        if self._name == HEALTH_RPC:
            admission = self._front.probes
            tenant = context.peer().rpartition(":")[0]
        else:
            key = bearer_key(dict(context.invocation_metadata()).get("authorization"))
            admission = self._front.requests
            tenant = await self._front.tenant_of(key)
        waits_with_message = isinstance(request, Message) and not admission.has_free_slot(tenant)
        nbytes = request.ByteSize() if waits_with_message else 0  # measuring copies the message
        try:
            slot = await admission.enter(tenant, may_wait=self._name in BLOCKING_RPCS, nbytes=nbytes)
        except OverloadedError as error:
            self._front.count_refusal("grpc")
            await _abort(context, error)
            raise
        try:
            yield slot, tenant
        finally:
            slot.end()

    async def _send(self, chunks: FileChunks, context: Any, tenant: str) -> None:
        async def write(data: bytes, offset: int) -> None:
            chunk = chunks.chunk(data, offset)
            message = chunk if self._answer_class is pb.VideoChunk else self._answer_class(chunk=chunk)
            serialized = message.SerializeToString()
            del chunk, message  # the client may take long
            await context.write(serialized)

        try:
            await self._front.downloads.send(chunks.file, write, tenant=tenant)
        except UnavailableError as error:
            await _abort(context, error)


@asynccontextmanager
async def _cancelling(messages: AsyncIterator[bytes]) -> AsyncIterator[AsyncIterator[bytes]]:
    """Cancel the ingress's call if the block ends before Serve's messages do.

    Serve does that only if it is cancelled while it waits for a message. Closing its generator would leave the call running.
    """
    try:
        yield messages
    finally:
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                async for _ in messages:
                    pass


class _Marked:
    """Wraps a call's context, and adds metadata that tells the ingress that it is behind the front."""

    def __init__(self, context: Any, *, is_owner: bool) -> None:
        self._context = context
        self._is_owner = is_owner

    def auth_context(self) -> dict[str, Any]:
        """Add whether the client is the server's user. Unlike metadata, no client can set this."""
        return {**self._context.auth_context(), IS_OWNER_KEY: self._is_owner}

    def invocation_metadata(self) -> list[tuple[str, str | bytes]]:
        return [*self._context.invocation_metadata(), (VIA_FRONT_KEY, "1")]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)


async def _abort(context: Any, error: AiprodError) -> None:
    """End a call with an error, by raising gRPC's own exception."""
    problem = problem_of(error)
    status = status_of(problem, request_id=None)
    await context.abort(status_code_of(problem), status.message, ((STATUS_TRAILER, status.SerializeToString()),))
