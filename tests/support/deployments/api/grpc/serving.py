"""Serve an API's gRPC service on this machine, behind a stand-in for Ray Serve's proxy."""

import asyncio
import pickle
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc_health.v1.health_pb2_grpc import add_HealthServicer_to_server
from ray.serve._private.grpc_util import _truncate_message
from ray.serve.grpc_util import RayServegRPCContext

from aiprod_client.video_pb2_grpc import add_VideoServiceServicer_to_server
from deployments.api.grpc.health import HEALTH_RPCS
from deployments.api.grpc.serve_methods import RPCS, add_grpc_methods
from deployments.api.grpc.servicer import GrpcService
from testbed.servers.api import Api


@add_grpc_methods
class Ingress:
    def __init__(self, grpc_service: GrpcService) -> None:
        self.grpc_service = grpc_service


async def health() -> dict[str, Any]:
    return {"status": "ready", "applications": {"api": "RUNNING"}}


@contextmanager
def serving_grpc(api: Api, *, local_only: bool = False, port: int = 0) -> Iterator[str]:
    """The address of a server that has a thread and an event loop of its own."""
    service = GrpcService(api.service, health=health, local_only=local_only, public_url=api.args.public_url)
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        server, port = asyncio.run_coroutine_threadsafe(_start(Ingress(service), port), loop).result(30)
        try:
            yield f"127.0.0.1:{port}"
        finally:
            asyncio.run_coroutine_threadsafe(_stop(server), loop).result(30)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _start(ingress: Ingress, port: int) -> tuple[grpc.aio.Server, int]:
    server = grpc.aio.server(options=[("grpc.max_receive_message_length", -1)])
    add_VideoServiceServicer_to_server(_StandInProxy(ingress), server)
    add_HealthServicer_to_server(_StandInProxy(ingress), server)
    port = server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    return server, port


async def _stop(server):
    """End the loop's tasks too, or a service that is served again would count on its old poll."""
    await server.stop(None)
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


class _StandInProxy:
    """Does with the ingress what Serve's proxy and replica do: everything is pickled on its way, the context's code and details count
    where an exception was raised, details are cut, and an exception without a code is told as it is. Trailers need a returned message."""

    def __init__(self, ingress: Ingress) -> None:
        for rpc in (*RPCS, *HEALTH_RPCS):
            setattr(self, rpc.name, (_stream if rpc.server_streaming else _unary)(getattr(ingress, rpc.name)))


def _unary(method: Callable[..., Any]) -> Callable[..., Any]:
    async def answer(request: Message | AsyncIterator[Message], context: Any) -> Message:
        ours = _travelled(RayServegRPCContext(context))
        try:
            message = await method(_travelled(request) if isinstance(request, Message) else _pulled(request), grpc_context=ours)
        except Exception as error:
            await _end(context, ours, error)
            raise
        _travelled(ours)._set_on_grpc_context(context)
        return message

    return answer


def _stream(method: Callable[..., Any]) -> Callable[..., Any]:
    async def answer(request: Message | AsyncIterator[Message], context: Any) -> AsyncIterator[Message]:
        ours = _travelled(RayServegRPCContext(context))
        try:
            async for message in method(_travelled(request) if isinstance(request, Message) else _pulled(request), grpc_context=ours):
                yield message
        except Exception as error:  # noqa: BLE001 as Serve does
            await _end(context, ours, error)

    return answer


async def _pulled(requests: AsyncIterator[Message]) -> AsyncIterator[Message]:
    async for request in requests:
        yield _travelled(request)


def _travelled(value: Any) -> Any:
    return pickle.loads(pickle.dumps(value))


async def _end(context: Any, ours: RayServegRPCContext, error: Exception) -> None:
    code: Any = ours.code()
    assert type(_travelled(error)).__module__ == "builtins", "the proxy would have to import it"
    await context.abort(code or grpc.StatusCode.INTERNAL, _truncate_message(ours.details() if code else repr(error)))
