"""What the server says of itself: its OpenAPI document, and docs/reference/api.md, which is written from that"""

import json
from pathlib import Path

import pytest
from google.protobuf.json_format import ParseDict
from pydantic import TypeAdapter

from aiprod_client import video_pb2 as pb
from aiprod_client.responses import video_of
from deployments.api.proto.messages import video_message
from deployments.api.reference import describe_miniature, make_reference
from deployments.jobs.records import STREAM_BROKEN, Claim, StepReceipt
from deployments.service.documents.catalogue import ModelList, VideoPlan
from deployments.service.documents.videos import StageLine, Video
from testbed.servers.api import Api
from tests.support.deployments.api.asking import made

PAGE = Path(__file__).parents[4] / "docs/reference/api.md"


def test_the_page_is_written_from_the_document() -> None:
    assert PAGE.read_text(encoding="utf-8") == make_reference(describe_miniature()), (
        "run: python -m deployments.api.reference > docs/reference/api.md"
    )


def test_a_stored_receipt_is_shown_whole() -> None:
    assert StageLine.__annotations__.keys() == StepReceipt.__annotations__.keys()


def test_the_document_is_valid(api: Api) -> None:
    """Generators of clients refuse one that is not."""
    validator = pytest.importorskip("openapi_spec_validator", reason="openapi-spec-validator is not installed")
    assert [str(error) for error in validator.OpenAPIV31SpecValidator(api.app.openapi()).iter_errors()] == []


def test_the_document_names_every_route_and_every_answer_is_described(api: Api) -> None:
    document = api.client().get("/openapi.json").json()
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            for status, answer in operation["responses"].items():
                if int(status) >= 400 and path not in ("/healthz", "/readyz"):
                    assert list(answer["content"]) == ["application/problem+json"], (method, path, status)
            assert operation["description"], path
    text = json.dumps(document)
    references = {part.split('"')[0] for part in text.split('"$ref": "')[1:]}
    assert {reference.rpartition("/")[2] for reference in references} <= document["components"]["schemas"].keys()


def test_a_video_has_exactly_the_documented_fields_for_every_client(api):
    source = made(api, num_frames=13, stream=True)
    api.finish(api.claim())
    api.client().post("/v1/videos/extensions", json={"video": {"id": source["id"]}, "prompt": "a star", "seconds": 1}).raise_for_status()
    job = api.claim()
    api.storage.jobs.amend(Claim.of(job), {**job.shown, STREAM_BROKEN: True})
    extension, finished = api.client().get("/v1/videos").json()["data"]
    for video in (source, finished, extension):
        assert TypeAdapter(Video).validate_python(video, strict=True) == video
    for read in (video_of, video_message):
        assert (read(extension).extended_from_video_id, read(extension).stream_broken) == (source["id"], True)
        assert not read(finished).extended_from_video_id and not read(finished).stream_broken


@pytest.mark.parametrize("seed", [7, 7.0])
def test_a_videos_message_is_what_protobufs_parser_makes_of_its_json(api, seed):
    """A newer release may have stored fields that the messages lack, and an older one a whole number as a float."""
    video = made(api, metadata={"order": "12"})
    receipt = {"step": "draft", "ranks": [0, 1], "newer": 1, "loras": [{"name": "a", "newer": 1}], "verdict": {"scores": {"nudity": 0.5}}}
    video |= {"seed": seed, "stages": [receipt], "error": {"code": "internal", "newer": 1}, "newer": 1}
    assert video_message(video) == ParseDict({**video, "status": "QUEUED"}, pb.Video(), ignore_unknown_fields=True)


def test_every_answer_in_json_has_a_named_schema(api):
    for path, operations in api.app.openapi()["paths"].items():
        for operation in operations.values():
            for answer in operation["responses"].values():
                if content := answer.get("content", {}).get("application/json"):
                    assert "$ref" in content["schema"], path


def test_models_and_plans_have_exactly_the_documented_fields(api):
    answers = {
        ModelList: api.client().get("/v1/models"),
        VideoPlan: api.client().post("/v1/plans", json={"prompt": "a red ball", "num_frames": 65}),
    }
    for kind, answer in answers.items():
        TypeAdapter(kind).validate_json(answer.content, strict=True, extra="forbid")
