"""Test that the client's settings match the server's and the command line's.

The client has its own list, so that importing it needs no server.
"""

from dataclasses import fields
from pathlib import Path

from aiprod.cli.videos.options import FLAGS, OPTIONS
from aiprod_client import Keyframe, VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_client.settings import FILE_LISTS, FILES
from aiprod_components.pipelines import PIPELINES, fields_of
from deployments.service.parsing.planned_request import RENAMED
from deployments.service.parsing.request_reader import PART_OF, VideoFields
from deployments.service.parsing.uploads import MEDIA_NAMES
from tests.support.bodies import picture


def test_the_server_knows_every_setting() -> None:
    values = {
        field.name: b"" if field.name in FILES else field.name for field in fields(VideoSettings) if field.name not in ("more", "shots")
    }
    lists = {name: [b""] for name in FILE_LISTS}
    body = VideoSettings(**{**values, "keyframes": (Keyframe(b"", 1),), "loras": {"canny": 1.0}, **lists}).body("a red ball")
    of_pipelines = {RENAMED.get(name, PART_OF.get(name, name)) for pipeline in PIPELINES for name in fields_of(pipeline)}
    assert body.keys() <= of_pipelines | VideoFields.model_fields.keys() | MEDIA_NAMES


def test_every_setting_has_an_option() -> None:
    assert {FLAGS[name] for name in OPTIONS} == {
        FLAGS[field.name] for field in fields(VideoSettings) if field.name != "shots"
    }  # those come by --film


def test_a_file_may_be_given_by_its_path(tmp_path: Path) -> None:
    file = tmp_path / "ball.png"
    file.write_bytes(picture())
    assert VideoSettings(image=file).body("a red ball") == VideoSettings(image=picture()).body("a red ball")
    assert ask_for("a red ball", VideoSettings(image=str(file))).files["input_reference"] == picture()
