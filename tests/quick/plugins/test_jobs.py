"""Jobs that use plugins, through the real API, dispatcher and replicas on the stand-in for Serve."""

import pytest

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_components.media.decode import decode_video
from deployments.config.settings import FamilyArgs
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.whole_server import LONG, SHORT, whole_server

SHIFT = """
class Options(BaseModel):
    amount: Path
    extra: int = 0
class Fields(BaseModel):
    shift: bool = False
class Shift(Bare):
    def run(self, frames, call):
        amount = int(self.options.amount.read_text()) + self.options.extra + {built_in}
        yield from (piece + amount for piece in frames)
plugin = Plugin(options=Options, fields=Fields, stages=[Stage("shift", Shift, takes="frames", when=lambda fields: fields.shift)])
"""


@pytest.fixture(scope="module", params=["pools", "shared"])
def server(request, example, tmp_path_factory):
    families = [{"name": "miniature", "plugins": example}]
    with whole_server(tmp_path_factory.mktemp("server"), families=families, shared=request.param == "shared") as made:
        yield made


def frames(server, video):
    assert video["status"] == "completed", video
    return decode_video(server.http.get(f"/v1/videos/{video['id']}/content").content)


def test_a_job_shows_the_shape_and_the_receipt_of_its_stage(server):
    video = server.make(SHORT | {"enlarge": 2})
    assert video["size"] == "64x64"
    assert frames(server, video).shape == (5, 64, 64, 3)
    assert video["stages"][-1]["stage"] == "enlarger"


def test_another_value_of_a_field_reuses_the_denoising(server):
    server.make(SHORT | {"seed": 11, "enlarge": 2})
    server.runs.clear()
    assert frames(server, server.make(SHORT | {"seed": 11, "enlarge": 3})).shape == (5, 96, 96, 3)
    assert "draft" not in server.runs
    server.runs.clear()
    assert frames(server, server.make(SHORT | {"seed": 11, "enlarge": 3})).shape == (5, 96, 96, 3)
    assert server.runs == []


def test_a_lost_replica_of_a_plugin_repeats_no_denoising(server):
    server.runs.clear()
    server.lost.add("enlarger")
    assert frames(server, server.make(SHORT | {"seed": 12, "enlarge": 2})).shape == (5, 64, 64, 3)
    assert not server.lost
    assert server.runs.count("draft") == 1


def test_a_stage_is_paid_for(server):
    plain, enlarged = (server.http.post("/v1/plans", json=SHORT | more).json() for more in ({}, {"enlarge": 2}))
    assert sum(step["cost"] for step in enlarged["steps"]) > sum(step["cost"] for step in plain["steps"])


def test_fields_pass_through_forms_and_both_clients(server):
    form = {name: str(value) for name, value in (SHORT | {"enlarge": 2, "title": "007"}).items()}
    assert server.http.post("/v1/videos", data=form).json()["size"] == "64x64"
    settings = VideoSettings(size="32x32", num_frames=5, pipeline="ti2vid_one_stage", num_inference_steps=2, more={"enlarge": 2})
    assert decode_video(server.client.generate("a red ball", settings).data).shape == (5, 64, 64, 3)
    by_grpc = server.grpc.create(ask_for("a red ball", settings))
    assert frames(server, server.ended(by_grpc.id)).shape == (5, 64, 64, 3)


def test_the_openapi_document_has_the_fields_and_choices(server):
    schemas = server.http.get("/openapi.json").json()["components"]["schemas"]
    fields = schemas["miniature.ti2vid_one_stage"]["properties"]
    assert fields["enlarge"]["maximum"] == 4
    assert "midpoint" in fields["sampler"]["enum"]
    assert "enlarge" in schemas["miniature.wan_then_detail"]["properties"]


def test_a_stored_request_and_a_remix_keep_the_fields(server):
    video = server.make(SHORT | {"enlarge": 2, "sampler": "midpoint", "guider": "fading"})
    fields = server.http.get(f"/v1/videos/{video['id']}/request").json()["fields"]
    assert (fields["enlarge"], fields["sampler"], fields["guider"]) == (2, "midpoint", "fading")
    assert "title" not in fields
    remix = server.http.post(f"/v1/videos/{video['id']}/remix", json={"prompt": "a blue ball"}).json()
    assert frames(server, server.ended(remix["id"])).shape == (5, 64, 64, 3)


def test_an_extension_goes_on_from_its_source(server):
    video = server.make(SHORT | {"num_frames": 17, "seed": 13, "enlarge": 2, "soften": 0.5})
    body = {"video": {"id": video["id"]}, "prompt": "it rolls on", "seconds": 1}
    longer = server.ended(server.http.post("/v1/videos/extensions", json=body).raise_for_status().json()["id"])
    assert frames(server, longer).shape[1:] == (64, 64, 3)
    assert not [warning for warning in longer["warnings"] if "does not go on" in warning]


def test_a_draft_is_finished_with_its_stages(server):
    draft = server.make(SHORT | {"num_inference_steps": 6, "draft": True, "enlarge": 2, "seed": 14})
    finished = server.ended(server.http.post(f"/v1/videos/{draft['id']}/finish").raise_for_status().json()["id"])
    assert frames(server, finished).shape == (5, 64, 64, 3)
    assert not [warning for warning in finished["warnings"] if "does not go on" in warning]


def test_a_stream_shows_no_frame_that_the_stage_has_not_seen(server):
    video = server.make(LONG | {"logo": "acme"})
    streamed = decode_video(server.http.get(f"/v1/videos/{video['id']}/stream", follow_redirects=True).content)
    assert len(streamed) == 65
    assert streamed[:, :6, :6].min() > 200


def test_a_stage_that_refuses_fails_only_its_own_job(server):
    refused, other = server.ask(SHORT | {"logo": "other"}), server.ask(SHORT | {"logo": "acme"})
    assert server.ended(refused)["error"]["message"] == "logo other is unknown; ask the operator to add it"
    assert server.ended(other)["status"] == "completed"


def started(folder, plugins):
    return OneProcess(folder, Replicas(FamilyArgs(name="miniature", plugins=plugins).make()))


@pytest.mark.parametrize("changed", ["code", "weights", "option"])
def test_a_changed_plugin_returns_no_old_video(site, tmp_path, changed):
    def digest_after_start(*, built_in=0, amount=0, extra=0):
        site.add("acme", SHIFT.format(built_in=built_in))
        (tmp_path / "amount.txt").write_text(str(amount))
        server = started(tmp_path, {"acme": {"amount": str(tmp_path / "amount.txt"), "extra": extra}})
        return server.client.get(f"/v1/videos/{server.make(SHORT | {'shift': True})['id']}/content").raise_for_status().content

    change = {"code": {"built_in": 50}, "weights": {"amount": 50}, "option": {"extra": 50}}[changed]
    assert digest_after_start() != digest_after_start(**change)


def test_a_job_waits_for_a_plugin_that_is_missing_after_a_restart(site, tmp_path):
    site.add("acme", SHIFT.format(built_in=0))
    (tmp_path / "amount.txt").write_text("50")
    plugins = {"acme": {"amount": str(tmp_path / "amount.txt")}}
    first = started(tmp_path, plugins)
    waiting, plain = first.post("", SHORT | {"shift": True}), first.post("", SHORT)
    without = started(tmp_path, None)
    assert without.run(plain)["status"] == "completed"
    job = without.api.storage.jobs.get(waiting["id"])
    assert job.attempt >= 1  # it was tried first
    assert job.completed_at is None
    assert started(tmp_path, plugins).run(waiting)["stages"][-1]["stage"] == "shift"


RICH = """
from enum import Enum
class Look(Enum):
    WARM = "warm"
    COLD = "cold"
class Fields(BaseModel):
    look: Look = Look.WARM
    volumes: dict[str, float] = {{}}
    {more}
class Twice(Bare):
    def run(self, frames, call):
        yield from (piece.repeat(1, 2, 2, 1) for piece in frames)
doubled = lambda video, _: replace(video, width=2 * video.width, height=2 * video.height)
plugin = Plugin(fields=Fields, stages=[Stage("twice", Twice, takes="frames", shape=doubled)])
"""


def test_a_job_outlives_a_field_that_it_has_not_set_and_shows_those_that_it_has(site, tmp_path):
    own = {"look": "cold", "volumes": {"sound": 0.5}}
    site.add("sound", RICH.format(more="old: int = 0"))
    waiting = started(tmp_path, ["sound"]).post("", SHORT | own)
    site.add("sound", RICH.format(more=""))
    upgraded = started(tmp_path, ["sound"])
    assert upgraded.run(waiting)["status"] == "completed"
    stored = upgraded.client.get(f"/v1/videos/{waiting['id']}/request").json()
    assert {name: stored["fields"][name] for name in own} == own
    assert stored["files"] == {}


def test_an_edit_of_an_enlarged_video_has_the_same_size(site, tmp_path):
    site.add("acme", RICH.format(more=""))
    server = started(tmp_path, ["acme"])
    video = server.make(SHORT | {"size": "64x64", "num_frames": 9})
    assert server.post("/edits", {"video": {"id": video["id"]}, "prompt": "a blue ball"})["size"] == video["size"] == "128x128"


RESHAPED = """
class Fields(BaseModel):
    reshape: bool = False
class Reshape(Bare):
    def run(self, frames, call):
        yield from (piece[:, :64].repeat_interleave(2, dim=0) for piece in frames)
reshaped = lambda video, _: replace(video, height=64, num_frames=2 * video.num_frames)
plugin = Plugin(fields=Fields, stages=[Stage("reshape", Reshape, takes="frames", when=lambda fields: fields.reshape, shape=reshaped)])
"""


def test_an_edit_has_the_length_and_the_aspect_that_a_stage_gave_its_source(site, tmp_path):
    site.add("acme", RESHAPED)
    server = started(tmp_path, ["acme"])
    video = server.make(SHORT | {"size": "128x128", "num_frames": 9, "reshape": True, "mute": True})
    edit = server.post("/edits", {"video": {"id": video["id"]}, "prompt": "a blue ball"})
    width, height = map(int, edit["size"].split("x"))
    assert (video["size"], video["num_frames"]) == ("128x64", 18)
    assert width / height == pytest.approx(2, abs=0.25)
    assert edit["num_frames"] >= 17


def test_a_draft_is_refused_if_its_finished_video_would_lose_the_audios_timing(site, tmp_path):
    site.add("acme", RESHAPED)
    answer = started(tmp_path, ["acme"]).client.post("/v1/videos", json=SHORT | {"size": "64x64", "reshape": True, "draft": True})
    assert (answer.status_code, answer.json()["error"]["param"]) == (400, "mute")
