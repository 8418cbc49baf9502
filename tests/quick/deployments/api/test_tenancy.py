"""Walk every route and RPC as a second tenant: no answer depends on what the first one has stored.

The API's own descriptions list the routes, their parameters and the RPCs, so a new one is walked or fails a test.
"""

import json
import re
from itertools import cycle
from string import Template

import grpc
import pytest
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass

from deployments.api.grpc.serve_methods import SERVICE
from deployments.jobs.records import Claim
from tests.support.bodies import picture
from tests.support.deployments.api.asking import NOBODY, SMALL, eventually
from tests.support.deployments.api.grpc.fuzzing import call
from tests.support.whole_server import SHORT, whole_server

OWNER, STRANGER = "Zanzibar", "zanzibar"  # a comparison that ignores case would join them
PROMPT = "a red ball in timbuktu"
UNKNOWN = {
    "video_id": NOBODY,
    "short_id": "video_" + "1" * 20,
    "file_id": "file-" + "0" * 32,
    "batch_id": "batch_" + "0" * 32,
    "key_id": "key_" + "0" * 16,
}
VIDEO = {"id": "$video_id"}
STORED = {"input_reference": {"file_id": "$file_id"}}
BATCH = {"endpoint": "/v1/videos", "completion_window": "24h"}
IN_PATH = {"video_id": "$video_id", "image_id": "$video_id", "file_id": "$file_id", "batch_id": "$batch_id", "model": "miniature"}
IN_PATH["name"] = "input_reference"
# A parameter with a list of choices takes each of them, and needs no row.
IN_QUERY = {
    "after": ["$video_id", "$file_id", "$batch_id", "0"],
    "id": ["$short_id", "$batch_id"],
    "tenant": [OWNER],
    "key": ["$key_id", "last"],
    "user": ["customer", "customers"],
    "model": ["miniature"],
    "error": ["worker_lost"],
    "group_by": ["tenant,key,user,model,day"],
    "purpose": ["batch", "batch_output", "vision"],
    "variant": ["video", "thumbnail", "preview"],
    "since": ["2020-01-01"],
    "until": ["2100-01-01"],
    "previews": ["true"],
    "wait": ["0.01"],
    **{name: ["1"] for name in ("limit", "offset", "length", "days")},
    **{name: ["0"] for name in ("index", "token")},
}
BODIES = {
    **dict.fromkeys(("/v1/videos", "/v1/videos/sync", "/v1/plans", "/v1/openrouter/videos"), SMALL | STORED),
    "/v1/images/generations": {"prompt": "mine", **STORED},
    "/v1/videos/wait": {"ids": ["$video_id"]},
    "/v1/videos/edits": {"prompt": "mine", "video": VIDEO},
    "/v1/videos/extensions": {"prompt": "mine", "seconds": 1, "video": VIDEO},
    "/v1/videos/{video_id}/remix": {"prompt": "mine"},
    "/v1/videos/{video_id}/finish": {},
    "/v1/videos/{video_id}/links": {},
    "/v1/files": {},
    "/v1/batches": {**BATCH, "input_file_id": "$file_id"},
}
LOAD = "/v1/graph"  # counts all tenants' jobs, and names nobody
WITHOUT_OWNER = ("/v1/models", "/v1/model_info", "/v1/videos/characters", LOAD)
FROM_FILE = {"prompt": "mine", "settings": STORED}
MESSAGES = {
    **dict.fromkeys(("CreateVideo", "GenerateVideo", "GenerateImages", "PlanVideo"), FROM_FILE),
    **dict.fromkeys(("GetVideo", "CancelVideo", "DeleteVideo", "FinishVideo"), VIDEO),
    **dict.fromkeys(("WatchVideo", "DownloadVideo", "StreamVideo", "CreateLinks"), VIDEO),
    "CreateVideos": {"request": FROM_FILE},
    "RemixVideo": {**VIDEO, "prompt": "mine"},
    "EditVideo": {"video_id": "$video_id", "prompt": "mine"},
    "ExtendVideo": {"video_id": "$video_id", "prompt": "mine", "seconds": 1},
    "ListVideos": {"after": "$video_id"},
    "FollowVideos": {"ids": ["$video_id"]},
    "GetFile": {"id": "$file_id"},
    "ListFiles": {"after": "$file_id"},
    "ListBatchResults": {"id": "$batch_id"},
    "DownloadFile": {"id": "$file_id"},
    "DeleteFile": {"id": "$file_id"},
    "CreateBatch": {"input_file_id": "$file_id"},
    "GetBatch": {"id": "$batch_id"},
    "CancelBatch": {"id": "$batch_id"},
    "ListBatches": {"after": "$batch_id"},
}
USAGE = [{"group_by": ["tenant", "key", "user", "model", "day"]}, {"key": "$key_id"}, {"user": "customer"}, {"tenant": OWNER}]
WITHOUT_IDS = {"UploadMedia", "CreateFile", "ListModels", "GetModel", "Health"}


def post(client, path, **request):
    return client.post(f"/v1/{path}", **request).raise_for_status().json()["id"]


def upload(client, content="{}", purpose="batch"):
    return post(client, "files", data={"purpose": purpose}, files={"file": (PROMPT, content)})


def run_batch(client, body):
    lines = [{"custom_id": "made", "body": body}, {"custom_id": "refused", "body": {**body, "seed": -2}}]
    file = upload(client, "\n".join(json.dumps({"method": "POST", "url": "/v1/videos", **line}) for line in lines))
    path = f"/v1/batches/{post(client, 'batches', json={**BATCH, 'input_file_id': file})}"
    eventually(lambda: client.get(path).json()["status"] == "completed")
    return client.get(path).json()


def store_one_of_each(server, client):
    """Return the ids of videos in every state, of files of every purpose, and of batches."""

    def ask(**fields):
        return post(client, "videos", json={**body, **fields})

    def make(**fields):
        video = ask(**fields)
        assert client.get(f"/v1/videos/{video}?wait=100").json()["status"] == "completed"
        return video

    body = {**SHORT, "prompt": PROMPT, "user": "customer", "metadata": {"place": PROMPT}}
    image = upload(client, picture(), "vision")
    videos = [make(input_reference={"file_id": image}), make(num_frames=41, stream=True), make(draft=True, seed=4)]
    videos.append(client.post("/v1/images/generations", json={"prompt": PROMPT, "size": "64x64"}).json()["data"][0]["id"])
    batch = run_batch(client, body)
    server.cluster.shutdown()  # so that no job changes any more
    videos += [post(client, f"videos/{ask(seed=5)}/cancel"), ask(seed=6), ask(seed=7), ask(seed=8)]
    server.api.storage.jobs.fail(Claim.of(server.api.claim()), {"code": "worker_lost", "message": PROMPT}, [])
    server.api.claim()
    files = [image, batch["input_file_id"], batch["output_file_id"], batch["error_file_id"]]
    return videos, files, batch["id"]


def list_routes(document):
    """Yield each operation of a tenant's key: bare, and with each value of each parameter."""
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            if operation.get("x-scope") not in ("read", "write"):
                continue
            url = path.format(character_id="any", **IN_PATH)
            body = BODIES[path] if "requestBody" in operation else None
            yield method, url, body
            for parameter in (each for each in operation.get("parameters", ()) if each["in"] == "query"):
                kinds = parameter["schema"].get("anyOf", [parameter["schema"]])
                choices = [choice for kind in kinds for choice in kind.get("enum", ())] or IN_QUERY[parameter["name"]]
                yield from ((method, f"{url}?{parameter['name']}={choice}", body) for choice in choices)
    yield "get", "/v1/timelines/$short_id", None


def list_rpcs():
    assert MESSAGES.keys() | {"GetUsage"} | WITHOUT_IDS == set(SERVICE.methods_by_name)
    yield from MESSAGES.items()
    yield from ((name, {}) for name in MESSAGES if name.startswith("List"))
    yield from (("ListVideos", {"id": "$short_id"}), ("ListBatches", {"id": "$batch_id"}))
    yield from (("GetUsage", fields) for fields in USAGE)


class Tenant:
    """Sends requests with one key, and returns answers in which the ids of the request are those of UNKNOWN."""

    def __init__(self, server, name, channel, *scopes):
        self._secret, self.key = server.api.storage.keys.create(name, name, ("read", "write", *scopes), None)
        self.http = server.api.client(self._secret)
        self._channel = channel

    def send(self, request, ids):
        filled = json.loads(Template(json.dumps(request)).substitute(ids))
        status, text = self._call(*filled) if request[0] in SERVICE.methods_by_name else self._ask(*filled)
        for name, value in ids.items():
            text = text.replace(value, UNKNOWN[name])
        return status, text

    def _ask(self, method, url, body):
        answer = self.http.request(method, url, json=body)
        return answer.status_code, answer.text

    def _call(self, rpc, fields):
        message = ParseDict(fields, GetMessageClass(SERVICE.methods_by_name[rpc].input_type)())
        answer = call(self._channel, rpc, message, metadata=[("authorization", f"Bearer {self._secret}")])
        return answer.code, f"{answer.details} {answer.messages}"


class World:
    """`before` has the stranger's answers from before the owner had anything. `owned` has the owner's ids, a set for each video."""

    def __init__(self, server, channel):
        self.api = server.api
        self.channel = channel
        self.server = server
        self.stranger = Tenant(server, STRANGER, channel)
        run_batch(self.stranger.http, {**SHORT, "user": "mine"})
        self.requests = [*list_routes(self.api.app.openapi()), *list_rpcs()]
        self.before = [self.stranger.send(request, UNKNOWN) for request in self.requests]
        self.owner = Tenant(server, OWNER, channel)
        videos, files, batch = store_one_of_each(server, self.owner.http)
        shared = {"batch_id": batch, "key_id": self.owner.key.id}
        self.owned = [{"video_id": each, "short_id": each[:26], "file_id": file, **shared} for each, file in zip(videos, cycle(files))]

    def read_stored(self):
        storage = self.api.storage
        return (
            [(job.id, job.shown_status) for job in storage.jobs.list(OWNER, None, 99, "asc")[0]],
            storage.files.page(OWNER, None, 99, "asc", None),
            storage.batches.page(OWNER, None, 99),
            {key for folder in ("videos", "files") for key in storage.artifacts.keys_under(folder)},
        )


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with (
        whole_server(tmp_path_factory.mktemp("tenancy"), keys=True) as server,
        grpc.insecure_channel(server.grpc_address) as channel,
    ):
        yield World(server, channel)


def test_no_answer_to_a_tenant_depends_on_what_another_has_stored(world):
    stored = world.read_stored()
    for request, expected in zip(world.requests, world.before, strict=True):
        for ids in world.owned if "$" in str(request) else world.owned[:1]:
            status, text = world.stranger.send(request, ids)
            if request[1] == LOAD:
                assert not re.search(f"{OWNER}|timbuktu|customer|video_", text)
            else:
                assert (status, text) == expected, request
    assert world.read_stored() == stored


def test_the_walk_would_see_a_leak_on_every_route_that_reads(world):
    """The owner gets something there that the stranger does not."""
    ended = world.owned[:4]  # a stream of events would wait for the others
    routes, telling = set(), set()
    for request, expected in zip(world.requests, world.before, strict=True):
        if request[0] == "get" and not request[1].startswith(WITHOUT_OWNER):
            routes.add(route := request[1].partition("?")[0])
            answers = (world.owner.send(request, ids) for ids in ended)
            if route not in telling and any(answer[0] == 200 and answer != expected for answer in answers):
                telling.add(route)
    assert telling == routes


def test_an_admin_of_another_tenant_reaches_no_video_file_or_batch(world):
    admin = Tenant(world.server, STRANGER, world.channel, "admin")
    for request in world.requests:
        if re.search(r"\$(video|short|file|batch)_id", str(request)):
            assert admin.send(request, world.owned[0]) == admin.send(request, UNKNOWN), request


def test_another_key_of_the_tenant_sees_the_same_lists(world):
    other = Tenant(world.server, OWNER, world.channel)
    for path in ("videos?status=completed", "files", "batches", "usage?group_by=day"):
        assert other.http.get(f"/v1/{path}").json()["data"] == world.owner.http.get(f"/v1/{path}").json()["data"] != []


@pytest.mark.parametrize("path", ["videos", "batches"])
def test_an_idempotency_key_belongs_to_a_tenant_with_all_its_api_keys(make_api, path):
    api = make_api(keys=True)
    made = []
    for tenant in ("bob", "joe"):
        clients = [api.client(api.key(tenant)) for _ in range(2)]
        body = SMALL if path == "videos" else {**BATCH, "input_file_id": upload(clients[0])}
        made += [post(each, path, json=body, headers={"idempotency-key": "k"}) for each in clients]
    assert made[0] == made[1] != made[2] == made[3]
