"""A plugin's stage gets the values that the client has sent, after they have been stored as a job."""

import json

import pytest

from aiprod.cli.videos.batch_plugins import ServedPlugins, read_plugin_cell
from deployments.config.settings import FamilyArgs
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.plugins import plugin_site
from tests.support.whole_server import SHORT

SOURCE = """
from enum import StrEnum
from typing import Annotated, Literal
from pydantic import BeforeValidator
from aiprod import InvalidRequestError
class Blur(BaseModel):
    kind: Literal["blur"] = "blur"
    amount: int = 1
class Sharpen(BaseModel):
    kind: Literal["sharpen"] = "sharpen"
    amount: int = 1
class Space(StrEnum):
    SRGB = "srgb"
    REC709 = "709"
def from_hex(value):
    return tuple(bytes.fromhex(value[1:])) if isinstance(value, str) else tuple(value)
class Fields(BaseModel):
    effect: Blur | Sharpen | None = None
    chain: list[Annotated[Blur | Sharpen, Field(discriminator="kind")]] = []
    blurs: list[Blur] = []
    tags: dict[str, str] = {"owner": "acme"}
    space: Space = Space.SRGB
    title: str | None = None
    colour: Annotated[tuple[int, int, int], BeforeValidator(from_hex)] = (0, 0, 0)
class Tell(Bare):
    def run(self, frames, call):
        raise InvalidRequestError(call.fields.model_dump_json())
plugin = Plugin(fields=Fields, stages=[Stage("tell", Tell, takes="frames")])
"""
BLUR = {"kind": "blur", "amount": 1}
SHARPEN = {"kind": "sharpen", "amount": 3}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with plugin_site(tmp_path_factory.mktemp("site")) as site:
        site.add("acme", SOURCE)
        yield OneProcess(tmp_path_factory.mktemp("server"), Replicas(FamilyArgs(name="miniature", plugins=["acme"]).make()))


def seen_by_stage(server, **sent):
    video = server.client.post("/v1/videos", **sent).raise_for_status().json()
    return json.loads(server.run(video)["error"]["message"])


@pytest.mark.parametrize(
    ("field", "sent", "seen"),
    [
        ("effect", SHARPEN, SHARPEN),
        ("chain", [SHARPEN, BLUR], [SHARPEN, BLUR]),
        ("effect", {}, BLUR),
        ("blurs", [{}], [BLUR]),
        ("tags", {}, {}),
        ("tags", {"owner": "", "a": "b"}, {"owner": "", "a": "b"}),
        ("tags", None, {"owner": "acme"}),
        ("title", "", None),
        ("colour", "#ff0000", [255, 0, 0]),
    ],
)
def test_a_value_arrives_as_it_was_sent(server, field, sent, seen):
    assert seen_by_stage(server, json=SHORT | {field: sent})[field] == seen


def test_a_value_arrives_from_inside_another_servers_wrapper(server):
    assert seen_by_stage(server, json=SHORT | {"extra_params": {"tags": {}}})["tags"] == {}


@pytest.mark.parametrize("title", ["1984", "[Music]"])
def test_a_form_keeps_empty_objects_and_texts_that_look_like_json(server, title):
    form = {name: str(value) for name, value in SHORT.items()} | {"space": "709", "title": title, "tags": "{}"}
    seen = seen_by_stage(server, data=form)
    assert (seen["space"], seen["title"], seen["tags"]) == ("709", title, {})


def test_a_batchs_cell_stays_text_for_an_enum_of_texts(server):
    fields = ServedPlugins(server.client.get("/v1/models").json()["data"]).fields
    assert read_plugin_cell("space", "709", fields["space"]) == "709"
