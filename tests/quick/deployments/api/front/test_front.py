"""The front before the real API, over HTTP and gRPC. Serve's proxy and its handle to the ingress are stand-ins."""

import asyncio
import json
import random
from contextlib import asynccontextmanager
from types import SimpleNamespace

import grpc
import httpx2
import pytest
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status
from ray.exceptions import RayTaskError
from ray.serve.grpc_util import RayServegRPCContext

from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import VideoServiceStub
from aiprod_components.errors import AiprodError
from deployments.api.front import admission, downloads
from deployments.api.front.admission import MAX_SLOTS_PER_TENANT
from deployments.api.front.front import ANONYMOUS, Front
from deployments.api.front.grpc import front_handlers
from deployments.api.front.http import HttpFront
from deployments.api.front_calls import FrontCalls
from deployments.api.grpc.servicer import GrpcService
from deployments.service.file_ranges import CHUNK_BYTES, FileRange
from deployments.service.reports.query_queue import ReportQueue
from testbed.servers.api import make_api
from tests.support.deployments.api.grpc.serving import Ingress, health

VIDEO = random.Random(1).randbytes(3_300_000)


class Handle:
    """Calls an ingress's methods as a handle of Serve does, and notes the calls."""

    def __init__(self, api):
        self._calls = FrontCalls(api.storage, needs_keys=True)
        self.made = []

    def __getattr__(self, name):
        async def remote(argument):
            self.made.append((name, argument))
            try:
                return await getattr(self._calls, name)(argument)
            except AiprodError as error:
                raise RayTaskError(name, "", error) from error

        return SimpleNamespace(remote=remote)

    @property
    def bytes_read(self):
        return sum(part.end - part.start for name, part in self.made if name == "read_file")


class Server:
    def __init__(self, folder):
        self.api = make_api(folder, keys=True)
        self.handle = Handle(self.api)
        self.key = self.api.key("a")
        self.video = self.api.client(self.key).post("/v1/videos", json={"prompt": "a red ball"}).json()["id"]
        self.api.finish(self.api.claim(), {"video": ("video/mp4", VIDEO)})
        self.front = Front(lambda: asyncio.sleep(0, self.handle))
        self.app = HttpFront(self.api.app, self.front)

    async def get(self, path, key, **headers):
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(self.app), base_url="http://127.0.0.1") as client:
            return await client.get(path, headers={"authorization": f"Bearer {key}", **headers})

    def scope(self, path):
        headers = [(b"authorization", f"Bearer {self.key}".encode())]
        return {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": headers}

    async def take_all_turns(self):
        tenant = await self.front.tenant_of(self.key)
        return [await self.front.requests.enter(tenant) for _ in range(MAX_SLOTS_PER_TENANT)]

    @asynccontextmanager
    async def stub(self):
        ingress = Ingress(GrpcService(self.api.service, health=health, local_only=False))

        def forward_of(rpc):
            method = getattr(ingress, rpc.name)

            async def answer(request, context):
                return (await method(request, grpc_context=RayServegRPCContext(context))).SerializeToString()

            async def stream(request, context):
                ours = RayServegRPCContext(context)
                async for message in method(request, grpc_context=ours):
                    ours._set_on_grpc_context(context)
                    yield message.SerializeToString()

            return stream if rpc.server_streaming else answer

        server = grpc.aio.server(handlers=[front_handlers(self.front, forward_of)])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
                yield VideoServiceStub(channel)
        finally:
            await server.stop(None)


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setattr(admission, "SLOT_SECONDS", 3600)
    monkeypatch.setattr(downloads, "MAX_BUFFER_SECONDS", 3600)
    return Server(tmp_path)


def bearer(key):
    return [("authorization", f"Bearer {key}")]


async def never():
    await asyncio.Future()


@pytest.mark.parametrize(
    ("route", "headers", "expected"),
    [
        ("content", {}, slice(None)),
        ("content", {"range": "bytes=1000-2500000"}, slice(1000, 2_500_001)),
        ("stream?offset=77", {}, slice(77, None)),
    ],
)
def test_the_front_sends_a_large_file_over_http(server, route, headers, expected):
    answer = asyncio.run(server.get(f"/v1/videos/{server.video}/{route}", server.key, **headers))
    assert answer.content == VIDEO[expected]
    assert server.handle.bytes_read == len(answer.content)


@pytest.mark.parametrize(("rpc", "kind"), [("DownloadVideo", pb.DownloadVideoRequest), ("StreamVideo", pb.StreamVideoRequest)])
def test_the_front_sends_a_large_file_over_grpc(server, rpc, kind):
    async def run():
        async with server.stub() as stub:
            return [chunk async for chunk in getattr(stub, rpc)(kind(id=server.video, offset=77), metadata=bearer(server.key))]

    chunks = asyncio.run(run())
    assert b"".join(chunk.data for chunk in chunks) == VIDEO[77:]
    assert all(chunk.data == VIDEO[chunk.offset :][: len(chunk.data)] and chunk.media_type == "video/mp4" for chunk in chunks)
    assert server.handle.bytes_read == len(VIDEO) - 77


@pytest.mark.parametrize("size", [0, 1000, len(VIDEO)], ids=["empty", "from the ingress", "from the front"])
def test_a_download_has_the_videos_warnings_once(server, size):
    video = server.api.client(server.key).post("/v1/videos", json={"prompt": "a 猫 surfs"}).json()
    server.api.finish(server.api.claim(), {"video": ("video/mp4", VIDEO[:size])})
    request = pb.DownloadVideoRequest(id=video["id"], offset=min(size, 77))

    async def run():
        answer = await server.get(f"/v1/videos/{video['id']}/content", server.key)
        async with server.stub() as stub:
            return answer, [chunk async for chunk in stub.DownloadVideo(request, metadata=bearer(server.key))]

    answer, (first, *others) = asyncio.run(run())
    assert json.loads(answer.headers["x-aiprod-warnings"]) == list(first.warnings) == video["warnings"] != []
    assert not any(chunk.warnings for chunk in others)


def test_a_paused_download_holds_one_part_and_ends_with_its_client(server):
    async def run():
        paused, left = asyncio.Event(), asyncio.Event()

        async def receive():
            await left.wait()
            return {"type": "http.disconnect"}

        async def send(message):
            if message.get("body"):
                paused.set()
                await left.wait()
                await asyncio.sleep(0)

        async def proxy(scope, receive, send):
            """Read from the client all the time, as Serve's proxy does."""
            reading = asyncio.create_task(receive())
            await server.api.app(scope, never, send)
            await reading

        download = asyncio.create_task(HttpFront(proxy, server.front)(server.scope(f"/v1/videos/{server.video}/content"), receive, send))
        await paused.wait()
        await asyncio.sleep(0.1)
        left.set()
        await download

    asyncio.run(run())
    assert server.handle.bytes_read == downloads.FIRST_PART_BYTES


def test_a_file_that_is_deleted_during_its_download_leaves_the_answer_without_its_end(server):
    sent = []

    async def send(message):
        sent.append(message)
        if message.get("body"):
            server.api.storage.artifacts.delete_under(f"videos/{server.video}")

    asyncio.run(server.app(server.scope(f"/v1/videos/{server.video}/content"), never, send))
    assert all(message["more_body"] for message in sent[1:])
    assert sum(len(message["body"]) for message in sent[1:]) == downloads.FIRST_PART_BYTES


def test_downloads_keep_to_the_budget_and_leave_other_tenants_large_parts(monkeypatch):
    monkeypatch.setattr(downloads, "MAX_BUFFER_SECONDS", 3600)
    sizes = {"a": [], "b": []}

    async def read(part):
        sizes[part.key].append(part.end - part.start)
        return bytes(part.end - part.start)

    async def run():
        sender = downloads.Downloads(read)
        files = [FileRange(tenant, 0, 30_000_000) for tenant in ["a"] * 100 + ["b"]]
        paused = asyncio.gather(*(sender.send(file, lambda *_: never(), tenant=file.key) for file in files))
        while len(sizes["a"]) + len(sizes["b"]) < len(files):
            await asyncio.sleep(0)
        assert not paused.done()

    asyncio.run(run())
    assert sizes == {"a": [2 * 2**20] * 32 + [CHUNK_BYTES] * 68, "b": [2 * 2**20]}


def test_one_download_does_not_wait_behind_another_tenants_hundred():
    read_for = []

    async def read(part):
        read_for.append(part.key)
        await asyncio.sleep(0)
        return bytes(part.end - part.start)

    async def run():
        sender = downloads.Downloads(read)
        files = [FileRange(tenant, 0, 1000) for tenant in ["a"] * 100 + ["b"]]
        await asyncio.gather(*(sender.send(file, lambda *_: asyncio.sleep(0), tenant=file.key) for file in files))

    asyncio.run(run())
    assert read_for.index("b") <= 2 * downloads.MAX_CONCURRENT_READS


def test_a_flood_of_health_checks_gets_only_its_own_refused(server, monkeypatch):
    monkeypatch.setattr(admission, "MAX_WAITING", 0)
    statuses = []

    async def send(message):
        statuses.append(message.get("status"))

    async def run():
        flooded = HttpFront(lambda *_: never(), server.front)
        scope = server.scope("/healthz") | {"client": ("127.0.0.2", 1)}
        flood = [asyncio.create_task(flooded(scope, never, send)) for _ in range(2 * admission.MAX_SLOTS)]
        await asyncio.wait(flood, return_when=asyncio.FIRST_COMPLETED)
        return await server.get("/healthz", server.key)

    assert asyncio.run(run()).status_code == 200
    assert set(statuses) == {429, None}


def test_a_tenants_waiting_messages_have_a_budget_of_bytes(server, monkeypatch):
    monkeypatch.setattr(admission, "MAX_WAITING_BYTES", 250_000)
    request = pb.CreateVideoRequest(prompt="a red ball", files={"image": bytes(100_000)})

    async def run():
        turns = await server.take_all_turns()
        async with server.stub() as stub:
            calls = [asyncio.create_task(stub.CreateVideo(request, metadata=bearer(server.key)).code()) for _ in range(3)]
            await asyncio.wait(calls, timeout=10, return_when=asyncio.FIRST_COMPLETED)
            for turn in turns:
                turn.end()
            return await asyncio.gather(*calls)

    assert asyncio.run(run()).count(grpc.StatusCode.RESOURCE_EXHAUSTED) == 1


def test_a_client_that_pauses_loses_its_part_and_still_gets_every_byte(monkeypatch):
    monkeypatch.setattr(downloads, "MAX_BUFFER_SECONDS", 0.01)
    parts, chunks = [], []

    async def read(part):
        parts.append((part.start // CHUNK_BYTES, part.end // CHUNK_BYTES))
        return VIDEO[part.start : part.end]

    async def write(chunk, offset):
        chunks.append(chunk)
        if not offset:
            await asyncio.sleep(0.02)

    asyncio.run(downloads.Downloads(read).send(FileRange("video", 0, len(VIDEO)), write, tenant="a"))
    assert b"".join(chunks) == VIDEO
    assert parts == [(0, 8), (1, 3), (3, 7), (7, 12)]


def test_the_keys_of_a_tenant_share_its_turns_and_so_do_all_wrong_keys(server):
    keys = [server.key, server.api.key("a"), server.api.key("b"), "ap_" + "x" * 43, "wrong", None]

    async def run():
        tenants = await asyncio.gather(*map(server.front.tenant_of, keys))
        await server.front.tenant_of(server.key)
        return tenants

    first, second, other, *wrong = asyncio.run(run())
    assert first == second and len({first, other, ANONYMOUS}) == 3
    assert wrong == [ANONYMOUS] * 3
    assert len(server.handle.made) == 1


@pytest.mark.parametrize("report", ["/v1/analytics", "/v1/usage"])
def test_a_poll_does_not_wait_for_its_tenants_reports(server, monkeypatch, report):
    waiting = []

    async def wait_for_ever(*arguments, tenant):
        waiting.append(tenant)
        await asyncio.Event().wait()

    async def run():
        reports = [asyncio.create_task(server.get(report, server.key)) for _ in range(MAX_SLOTS_PER_TENANT)]
        async with asyncio.timeout(30):
            while len(waiting) < len(reports):
                await asyncio.sleep(0.01)
            return await server.get(f"/v1/videos/{server.video}", server.key)

    monkeypatch.setattr(ReportQueue, "run", wait_for_ever)
    assert asyncio.run(run()).status_code == 200


def test_an_overloaded_tenant_is_refused_over_http_and_others_are_answered(server, monkeypatch):
    monkeypatch.setattr(admission, "MAX_WAITING", 0)

    async def run():
        await server.take_all_turns()
        asked = [("/v1/videos", server.key), ("/v1/videos", server.api.key("b")), ("/healthz", server.key)]
        answers = [await server.get(*each) for each in asked]
        while ("count_overload", {"http": 1}) not in server.handle.made:
            await asyncio.sleep(0.05)
        return answers

    refused, *others = asyncio.run(run())
    assert (refused.status_code, refused.json()["error"]["code"], refused.headers["retry-after"]) == (429, "overloaded", "5")
    assert [answer.status_code for answer in others] == [200, 200]


def test_an_overloaded_tenant_is_refused_over_grpc_with_a_time_to_retry(server, monkeypatch):
    monkeypatch.setattr(admission, "MAX_WAITING", 0)

    async def run():
        await server.take_all_turns()
        async with server.stub() as stub:
            await stub.ListVideos(pb.ListVideosRequest(), metadata=bearer(server.api.key("b")))
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stub.ListVideos(pb.ListVideosRequest(), metadata=bearer(server.key))
        return refused.value

    error = asyncio.run(run())
    assert (error.code(), json.loads(error.details())["error"]["code"]) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "overloaded")
    retry = RetryInfo()
    assert any(detail.Unpack(retry) for detail in Status.FromString(error.trailing_metadata()["grpc-status-details-bin"]).details)
    assert retry.retry_delay.seconds == 5


@pytest.mark.parametrize("leaves", [False, True])
def test_a_waiting_request_keeps_its_body_or_is_dropped_when_its_client_leaves(server, leaves):
    async def run():
        turns = await server.take_all_turns()
        messages = asyncio.Queue()
        messages.put_nowait({"type": "http.request", "body": b'{"prompt": ', "more_body": True})
        messages.put_nowait({"type": "http.request", "body": b'"a blue ball"}'})
        if leaves:
            messages.put_nowait({"type": "http.disconnect"})
        scope = server.scope("/v1/videos") | {"method": "POST"}
        scope["headers"].append((b"content-type", b"application/json"))
        request = asyncio.create_task(server.app(scope, messages.get, lambda message: asyncio.sleep(0)))
        await asyncio.sleep(0.05)
        for turn in turns:
            turn.end()
        await request

    asyncio.run(run())
    prompts = [video["prompt"] for video in server.api.client(server.key).get("/v1/videos").json()["data"]]
    assert ("a blue ball" in prompts) is not leaves
