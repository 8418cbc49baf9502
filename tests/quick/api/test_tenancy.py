"""Over HTTP and gRPC, another tenant's ids act like ids that do not exist."""

import json
import re
from string import Template

import grpc
import pytest
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass

from deployments.api.grpc.serve_methods import SERVICE
from testbed.servers.api import make_api
from tests.support.api.asking import NOBODY, SMALL
from tests.support.api.databases import add_empty_database
from tests.support.api.grpc.fuzzing import call
from tests.support.api.grpc.serving import serving_grpc
from tests.support.receipts import receipt

UNKNOWN = {
    "video_id": NOBODY,
    "short_id": "video_" + "1" * 20,
    "file_id": "file-" + "0" * 32,
    "batch_id": "batch_" + "0" * 32,
    "key_id": "key_" + "0" * 16,
    "user": "nobody",
}
VIDEO = {"id": "$video_id"}
STORED = {"input_reference": {"file_id": "$file_id"}}
BATCH = {"endpoint": "/v1/videos", "completion_window": "24h"}
# Ids in a query or a body. The application itself lists the routes with an id in their path.
REQUESTS = {
    "GET /v1/videos?after=$video_id": None,
    "GET /v1/videos/$video_id?wait=0.01": None,
    "GET /v1/videos/$video_id/content?variant=preview": None,
    "GET /v1/timelines/$short_id": None,
    "GET /v1/files?after=$file_id": None,
    "GET /v1/batches?after=$batch_id": None,
    "GET /v1/names?key=$key_id": None,
    "GET /v1/names?user=$user": None,
    "GET /v1/usage?until=2100-01&since=2020-01&key=$key_id": None,
    "GET /v1/usage?until=2100-01&since=2020-01&user=$user&format=csv": None,
    "POST /v1/videos": SMALL | STORED,
    "POST /v1/videos/sync": SMALL | STORED,
    "POST /v1/plans": SMALL | STORED,
    "POST /v1/videos/wait": {"ids": ["$video_id"]},
    "POST /v1/videos/edits": {"prompt": "mine", "video": VIDEO},
    "POST /v1/videos/extensions": {"prompt": "mine", "seconds": 1, "video": VIDEO},
    "POST /v1/batches": {**BATCH, "input_file_id": "$file_id"},
}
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
USAGE = {"GetUsage": {"since": "2020-01", "until": "2100-01", "key": "$key_id"}}  # an admin gets all tenants'
WITHOUT_IDS = {"UploadMedia", "CreateFile", "ListModels", "GetModel", "Health"}


def post(client, path, **request):
    return client.post(f"/v1/{path}", **request).raise_for_status().json()["id"]


def upload(client):
    return post(client, "files", data={"purpose": "batch"}, files={"file": "{}"})


def fill_in(template, ids):
    return json.loads(Template(json.dumps(template)).substitute(ids))


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tenancy")
    add_empty_database(folder)
    return make_api(folder, keys=True)


@pytest.fixture(scope="module")
def owned(api):
    """Return ada's ids twice: with a completed video, and with one in progress."""
    secret, key = api.storage.keys.create("ada", "test", ("read", "write"), None)
    api.storage.jobs.cancel_all([job.id for job in api.storage.jobs.queue_order()])
    with api.client(secret) as ada:
        videos = [post(ada, "videos", json={**SMALL, "user": "customer"}) for _ in range(2)]
        batch = post(ada, "batches", json={**BATCH, "input_file_id": upload(ada)})
        ids = {"file_id": upload(ada), "batch_id": batch, "key_id": key.id, "user": "customer"}
    api.finish(api.claim(), receipts=[receipt("draft")])
    api.claim()
    return [{"video_id": video, "short_id": video[:26], **ids} for video in videos]


def read_stored(api):
    storage = api.storage
    return (
        storage.jobs.list("ada", None, 9, "asc"),
        storage.files.page("ada", None, 9, "asc", None),
        storage.batches.page("ada", None, 9),
        {key for folder in ("videos", "files") for key in storage.artifacts.keys_under(folder)},
        list(api.cancelled),
    )


def assert_isolated(api, owned, requests, send):
    """Check that no request tells of ada's things, or changes them."""
    stored = read_stored(api)
    for request in requests.items():
        status, expected = send(*fill_in(request, UNKNOWN))
        assert status in (200, 404, "OK", "NOT_FOUND"), (request, expected)
        for ids in owned:
            found, text = send(*fill_in(request, ids))
            for name, value in ids.items():
                text = text.replace(value, UNKNOWN[name])
            assert (found, text) == (status, expected), request
    assert read_stored(api) == stored


def test_no_route_reaches_another_tenant(api, owned):
    def send(request, body):
        answer = eve.request(*request.split(), json=body)
        return answer.status_code, answer.text

    by_path = {
        f"{method} {route.path.replace('image_id', 'video_id').replace('{', '${')}": {}
        for route in api.app.routes
        for method in route.methods - {"HEAD"}
        if re.search(r"{(?!character)\w+_id}", route.path) and "/operator/" not in route.path
    }
    with api.client(api.key("eve")) as eve:
        assert_isolated(api, owned, by_path | REQUESTS, send)


def test_no_rpc_reaches_another_tenant_even_for_an_admin(api, owned):
    def send(rpc, fields):
        message = ParseDict(fields, GetMessageClass(SERVICE.methods_by_name[rpc].input_type)())
        answer = call(channel, rpc, message, metadata=[("authorization", f"Bearer {key}")])
        return answer.code, f"{answer.details} {answer.messages}"

    assert MESSAGES.keys() | USAGE.keys() | WITHOUT_IDS == set(SERVICE.methods_by_name)
    key = api.key("eve", "read", "write", "admin")
    with serving_grpc(api) as target, grpc.insecure_channel(target) as channel:
        assert_isolated(api, owned, MESSAGES, send)
        key = api.key("eve", "read")
        assert_isolated(api, owned, USAGE, send)


@pytest.mark.parametrize(
    "path",
    ["videos", "videos?status=completed", "files?purpose=batch", "batches", "timelines", "usage?group_by=day", "usage?model=miniature"],
)
def test_a_list_shows_a_tenants_things_to_any_of_its_keys_and_to_no_other(api, owned, path):
    for tenant in ("ada", "Ada", "ad"):
        listed = api.client(api.key(tenant)).get(f"/v1/{path}").json()["data"]
        assert bool(listed) == (tenant == "ada")


@pytest.mark.parametrize("path", ["videos", "batches"])
def test_an_idempotency_key_belongs_to_a_tenant_with_all_its_api_keys(api, path):
    made = []
    for tenant in ("bob", "joe"):
        clients = [api.client(api.key(tenant)) for _ in range(2)]
        body = SMALL if path == "videos" else {**BATCH, "input_file_id": upload(clients[0])}
        made += [post(each, path, json=body, headers={"idempotency-key": "k"}) for each in clients]
    assert made[0] == made[1] != made[2] == made[3]
