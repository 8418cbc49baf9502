"""gRPC has the operations, parameters and fields of HTTP. Each exception is named here."""

import json

import pytest
from google.protobuf.json_format import MessageToDict

from aiprod_client import AiprodClientError, VideoSettings
from aiprod_client import video_pb2 as pb
from aiprod_client.grpc_client import GrpcClient, ask_for
from deployments.api.grpc.serve_methods import RPCS, method_of
from testbed.servers.api import FILES, make_api
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.fuzzing import call_at
from tests.support.deployments.api.grpc.serving import serving_grpc

METHODS = {method_of(rpc.name): rpc for rpc in RPCS}
OTHER_NAMES = {
    "wait_for_videos": "follow_videos",
    "get_readiness": "health",
    "get_health": "health",
}
ONLY_HTTP = {
    "for operators": ("/v1/operator/", "/v1/graph", "/v1/timelines", "/v1/analytics", "/v1/names", "/metrics"),
    "for the playground": ("/v1/videos/{video_id}/request", "/v1/videos/{video_id}/uploads/"),
    "for other servers' clients": ("/v1/openrouter/", "/v1/model_info", "/v1/videos/characters", "/v1/images/{"),
}
ONLY_GRPC = {
    "create_videos": "HTTP has no streams of requests",
    "upload_media": "HTTP's create_file takes media too",
}
MISSING_PARAMETERS = {
    "wait": "WatchVideo and FollowVideos wait",
    "token": "signed links are for browsers",
    "format": "CSV is for spreadsheets",
}
MISSING_FIELDS = {
    "File": {"status"},  # always `processed`
    "Image": {"b64_json"},  # it comes in chunks
}


@pytest.fixture(scope="module")
def operations(api):
    """Return the operations of application developers, by the names of gRPC's methods."""
    left_out = tuple(path for paths in ONLY_HTTP.values() for path in paths)
    return {
        OTHER_NAMES.get(operation["operationId"], operation["operationId"]): operation
        for path, methods in api.app.openapi()["paths"].items()
        for operation in methods.values()
        if not path.startswith(left_out)
    }


def test_both_protocols_have_the_same_operations(operations):
    assert operations.keys() == METHODS.keys() - ONLY_GRPC.keys()


def test_each_query_parameter_is_a_field_of_the_request(operations):
    for name, operation in operations.items():
        query = {each["name"] for each in operation.get("parameters", ()) if each["in"] == "query"}
        assert query - MISSING_PARAMETERS.keys() <= set(METHODS[name].input_type.fields_by_name), name


@pytest.mark.parametrize("name", ["Video", "VideoLinks", "Image", "File", "Batch", "UsageReport", "UsageRow"])
def test_each_field_of_an_answer_is_in_its_message(api, name):
    fields = api.app.openapi()["components"]["schemas"][name]["properties"].keys() - {"object"}
    assert fields - set(getattr(pb, name).DESCRIPTOR.fields_by_name) == MISSING_FIELDS.get(name, set())


def finished(client, prompt, **settings):
    video = client.create(ask_for(prompt, VideoSettings(**settings)))
    events = list(client.watch(video.id, previews=False))
    assert {event.WhichOneof("event") for event in events} == {"video"}
    return video.id


def test_lists_are_filtered_by_status_and_model(api, client):
    completed, failed = finished(client, "a ball"), finished(client, "fail")
    for filters, expected in (
        ({"status": "failed"}, {failed}),
        ({"status": "completed", "model": "MINIATURE"}, {completed}),
        ({"model": "retired"}, set()),
    ):
        listed = [video.id for video in client.videos(page=1, **filters)]
        assert set(listed) & {completed, failed} == expected
        assert listed == [each["id"] for each in api.client().get("/v1/videos", params=filters).json()["data"]]
    with pytest.raises(AiprodClientError, match="completed"):
        client.videos(status="done")


def test_watching_without_previews_lets_none_be_made(api, client):
    video = client.create(ask_for("wait"))
    for previews in (False, True):
        next(client.watch(video.id, previews=previews))
        assert api.storage.jobs.get(video.id).watched == previews
    client.cancel(video.id)


@pytest.mark.parametrize("public_url", [None, "https://videos.example/api"])
def test_a_link_opens_its_video_over_http_without_a_key(tmp_path, public_url):
    add_empty_database(tmp_path)
    api = make_api(tmp_path, keys=True, public_url=public_url)
    with serving_grpc(api) as target, GrpcClient(target, api_key=api.key("ada")) as client:
        video = client.create(ask_for("a ball"))
        links = client.links(video.id, expires_in=100_000)
    api.finish(api.claim())
    assert links.video.startswith(f"{public_url or ''}/v1/videos/{video.id}/content?token=")
    assert links.expires_at - video.created_at == pytest.approx(100_000, abs=600)
    assert api.client().get(links.video).content == FILES["video"][1]


def test_each_image_is_followed_by_its_file_or_has_a_link(api, client):
    request = pb.GenerateImagesRequest(prompt="a ball", n=2, seed=7, size="64x64")
    images = client.generate_images(request, idempotency_key="two")
    assert [(image.seed, image.size, data) for image, data in images] == [(seed, "64x64", FILES["video"][1]) for seed in (7, 8)]
    request.settings["response_format"] = "url"
    linked = client.generate_images(request, idempotency_key="two")
    assert [(image.id, data) for image, data in linked] == [(image.id, b"") for image, _ in images]
    assert api.client().get(linked[0][0].url).content == FILES["video"][1]
    with pytest.raises(AiprodClientError) as told:
        client.generate_images(pb.GenerateImagesRequest(prompt="fail"))
    assert (told.value.code, told.value.status) == ("worker_lost", 503)


def test_files_are_listed_and_kept_as_long_as_asked(client, target):
    (lines,) = call_at(target, "CreateFile", pb.CreateFileRequest(content=b"{}", expires_after=7200)).messages
    (medium,) = call_at(target, "UploadMedia", pb.UploadMediaRequest(data=b"x", size=1, expires_after=3600)).messages
    assert [file.expires_at - file.created_at for file in (lines, medium)] == [7200, 3600]
    assert client.get_file(lines.id) == lines
    assert list(client.files(page=1)) == [medium, lines]
    assert list(client.files(purpose="batch")) == [lines]


def test_usage_is_that_of_http(api, client):
    finished(client, "a ball", more={"user": "customer", "metadata": {"order": "7"}})
    groups = ["user", "model", "metadata.order", "metadata.absent"]
    report = client.usage(pb.GetUsageRequest(user="customer", group_by=groups))
    (expected,) = api.client().get("/v1/usage", params={"user": "customer", "group_by": groups}).json()["data"]
    (row,) = report.data
    assert dict(row.metadata) == {"order": "7"} and expected["metadata.order"] == "7"
    assert (row.user, row.model, row.completed, row.cost) == ("customer", "miniature", 1, expected["cost"])
    assert list(report.columns) == list(expected)


def test_a_model_is_found_by_another_spelling(client):
    assert MessageToDict(client.model("MINIATURE")) == MessageToDict(client.models()[0])


@pytest.mark.parametrize(
    ("rpc", "message", "field"),
    [
        ("ListVideos", pb.ListVideosRequest(status=99), "status"),
        ("ListVideos", pb.ListVideosRequest(model=""), "model"),
        ("ListVideos", pb.ListVideosRequest(id="video_"), "id"),
        ("ListBatches", pb.ListBatchesRequest(id="batch_"), "id"),
        ("ListFiles", pb.ListFilesRequest(limit=0), "limit"),
        ("ListBatchResults", pb.ListBatchResultsRequest(after=-1), "after"),
        ("CreateLinks", pb.CreateLinksRequest(expires_in=0), "expires_in"),
        ("StreamVideo", pb.StreamVideoRequest(length=0), "length"),
        ("GetUsage", pb.GetUsageRequest(group_by=["colour"]), "group_by"),
    ],
)
def test_a_wrong_value_is_named(target, rpc, message, field):
    answer = call_at(target, rpc, message)
    assert (answer.code, json.loads(answer.details)["error"]["param"]) == ("INVALID_ARGUMENT", field)
