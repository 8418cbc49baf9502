"""A call through a Serve handle is an ordinary job. These run on the stand-in for Serve."""

import asyncio
import hashlib
import io
import pickle
from dataclasses import replace

import numpy as np
import pytest
import torch

from aiprod import AiprodError, InvalidRequestError, Keyframe, Shot, VideoSettings
from aiprod_components.errors import CancelledError, ModerationError, UnauthenticatedError
from aiprod_components.watermarks import make_watermark
from deployments.api.handle_calls import HandleCalls
from testbed.servers.api import make_api
from tests.support.bodies import picture
from tests.support.deployments.moderation.stand_in import moderations, verdict
from tests.support.plugins import plugin_site
from tests.support.whole_server import whole_server

PROMPT = "a red ball"
SHORT = VideoSettings(pipeline="ti2vid_one_stage", size="32x32", num_frames=5, num_inference_steps=2, seed=3)
PLUGIN = """
class Fields(BaseModel):
    mirror: bool = False
    tag: bool = False

class Mirror(Bare):
    def run(self, frames, call):
        return (piece.flip(2) for piece in frames)

plugin = Plugin(fields=Fields, stages=[
    Stage("mirrorer", Mirror, takes="frames", when=lambda fields: fields.mirror),
    Stage("tagger", Bare, takes="file", when=lambda fields: fields.tag),
])
"""


def call(api, method, settings=SHORT, **options):
    """Call a method beside the API's own event loop, as another ingress replica would."""
    other = make_api(api.args.data, api.reader, **api.args.model_dump(exclude_unset=True, exclude={"data"}))
    return asyncio.run(getattr(HandleCalls(other.service), method)(PROMPT, settings, **options))


def refusal(api, method="generate", settings=SHORT, **options):
    """Return a call's error, after the pickling that Ray does."""
    with pytest.raises(AiprodError) as raised:
        call(api, method, settings, **options)
    return pickle.loads(pickle.dumps(raised.value))


@pytest.fixture
def server(tmp_path):
    with whole_server(tmp_path) as server:
        yield server


def test_a_call_makes_a_job_of_the_keys_tenant_with_usage_and_cache(tmp_path):
    with whole_server(tmp_path, keys=True) as server:
        video = call(server.api, "generate", replace(SHORT, more={"metadata": {"order": "7"}}), api_key=server.api.key("a"))
        job = server.client.retrieve(video.id)
        assert (job.metadata, job.frames_sha256, job.seed) == ({"order": "7"}, video.frames_sha256, 3)
        assert server.client.download(job).data == video.data
        assert [each.step for each in video.timings] == [each.step for each in job.stages]
        assert server.http_of("b").get(f"/v1/videos/{video.id}").status_code == 404
        assert [row["cost"] for row in server.http.get("/v1/usage").json()["data"]] == [pytest.approx(job.cost, abs=1e-3)]
        assert server.client.generate(PROMPT, SHORT).frames_sha256 == video.frames_sha256
        assert server.runs.count("draft") == 1


def test_a_server_with_keys_wants_one_that_may_write(tmp_path):
    api = make_api(tmp_path, keys=True)
    missing = refusal(api)
    assert isinstance(missing, UnauthenticatedError) and "api_key=" in missing.message
    assert refusal(api, "generate_frames", api_key="ap_wrong").code == "invalid_api_key"
    assert refusal(api, api_key=api.key("a", "read")).code == "forbidden"


@pytest.mark.parametrize(
    ("method", "settings", "field"),
    [
        ("generate", replace(SHORT, size="large"), "size"),
        ("generate", replace(SHORT, model="absent"), "model"),
        ("generate", {"seed": 3}, "settings"),
        ("generate", replace(SHORT, more={"seed": 4}), "more"),
        ("generate_frames", replace(SHORT, output_format="mp4"), "output_format"),
    ],
)
def test_a_wrong_request_names_its_field(tmp_path, method, settings, field):
    error = refusal(make_api(tmp_path), method, settings)
    assert isinstance(error, InvalidRequestError) and error.field == field


@pytest.mark.parametrize("field", ["image", "reference_images", "keyframes"])
def test_the_server_opens_no_path_of_a_caller(tmp_path, field):
    (path := tmp_path / "private.png").write_bytes(picture())
    value = {"image": path, "reference_images": [str(path)], "keyframes": (Keyframe(path, 0),)}[field]
    error = refusal(make_api(tmp_path / "data"), settings=VideoSettings(**{field: value}))
    assert error.field == field and "read_bytes" in error.message


@pytest.mark.parametrize("field", ["video", "image"])
def test_the_server_opens_no_path_in_a_shot(tmp_path, field):
    shot = Shot(video="private.mp4") if field == "video" else Shot("a ball", VideoSettings(image="private.png"))
    error = refusal(make_api(tmp_path), settings=VideoSettings(shots=[shot]))
    assert error.field == f"shots.0.{field}" and "read_bytes" in error.message


@pytest.mark.parametrize("field", ["reference_images", "keyframes"])
def test_files_in_an_iterator_are_refused_and_not_dropped(server, field):
    files = iter([Keyframe(picture(), 0) if field == "keyframes" else picture()])
    error = refusal(server.api, settings=replace(SHORT, **{field: files}))
    assert error.field == field and "a list or a tuple" in error.message


def test_a_bug_reaches_the_caller_without_its_details(tmp_path, monkeypatch):
    monkeypatch.setattr("deployments.service.videos.VideoService.create", lambda *_, **__: {}["secret"])
    error = refusal(make_api(tmp_path))
    assert error.code == "internal" and "secret" not in error.message


@pytest.mark.parametrize(("key", "status"), [(None, "cancelled"), ("once", "queued")])
def test_cancelling_a_call_cancels_its_job_unless_it_has_an_idempotency_key(tmp_path, key, status):
    api = make_api(tmp_path)

    async def cancel():
        waiting = asyncio.create_task(HandleCalls(api.service).generate(PROMPT, SHORT, idempotency_key=key))
        await asyncio.to_thread(api.work.wait, 60)
        waiting.cancel()
        await asyncio.wait([waiting])
        return waiting.cancelled()

    assert asyncio.run(cancel())
    assert [video["status"] for video in make_api(tmp_path).client().get("/v1/videos").json()["data"]] == [status]


def test_a_job_that_someone_else_cancels_ends_the_call(tmp_path):
    api = make_api(tmp_path)
    body = SHORT.body(PROMPT)
    video = api.client().post("/v1/videos", json=body, headers={"idempotency-key": "once"}).json()
    api.client().post(f"/v1/videos/{video['id']}/cancel").raise_for_status()
    assert isinstance(refusal(api, idempotency_key="once"), CancelledError)


def test_frames_are_those_that_the_mp4_is_encoded_from_and_stay_with_the_job(server):
    frames = call(server.api, "generate_frames")
    assert (frames.pixels.shape, frames.pixels.dtype, frames.fps) == ((5, 32, 32, 3), np.uint8, server.client.retrieve(frames.id).fps)
    assert hashlib.sha256(frames.pixels).hexdigest() == frames.frames_sha256 == server.client.generate(PROMPT, SHORT).frames_sha256
    stored = server.http.get(f"/v1/videos/{frames.id}/content")
    assert ".npy" in stored.headers["content-disposition"]
    assert np.array_equal(np.load(io.BytesIO(stored.content)), frames.pixels)
    edit = server.http.post("/v1/videos/edits", json={"prompt": PROMPT, "video": {"id": frames.id}})
    assert edit.status_code == 400 and "make it as mp4" in edit.text


def test_frames_carry_the_watermark_after_a_plugins_stage(server, tmp_path):
    plain = torch.tensor(call(server.api, "generate_frames").pixels)[None]
    with plugin_site(tmp_path / "site") as site:
        site.add("acme", PLUGIN)
        family = {"name": "miniature", "watermark": "visible", "plugins": ["acme"]}
        with whole_server(tmp_path / "marked", families=[family]) as marked:
            for more, unmarked in (({}, plain), ({"mirror": True}, plain.flip(3))):
                pixels = call(marked.api, "generate_frames", replace(SHORT, more=more)).pixels
                assert np.array_equal(pixels, make_watermark("visible").apply(unmarked.clone(), start=0)[0])
                assert not np.array_equal(pixels, unmarked[0])
            assert refusal(marked.api, "generate_frames", replace(SHORT, more={"tag": True})).field == "output_format"


def test_the_moderator_sees_the_very_frames_and_can_refuse_them(tmp_path):
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings() | {"frames_per_second": 4}) as server:
        frames = call(server.api, "generate_frames", replace(SHORT, num_frames=9, fps=8))
        assert len(moderator.pictures) == len(frames.pixels[::2])
        moderator.on_image = lambda image: verdict(image, flagged=True)
        assert isinstance(refusal(server.api, "generate_frames"), ModerationError)


def test_too_many_raw_frames_are_refused(tmp_path, monkeypatch):
    monkeypatch.setattr("aiprod_components.values.MAX_NPY_BYTES", 5 * 32 * 32 * 3 - 1)
    assert "the limit is" in refusal(make_api(tmp_path), "generate_frames").message


@pytest.mark.slow
@pytest.mark.parametrize("more", [{"num_frames": 65, "stream": True}, {"num_frames": 1}, {"draft": True, "pipeline": "distilled"}], ids=str)
def test_long_videos_stills_and_drafts_have_exact_frames_too(server, more):
    settings = replace(SHORT, num_inference_steps=None, **more)
    frames = call(server.api, "generate_frames", settings)
    silent = replace(settings, more={"mute": True})  # a draft's steps follow from its video's cost, which counts audio
    assert hashlib.sha256(frames.pixels).hexdigest() == server.client.generate(PROMPT, silent).frames_sha256
    assert np.array_equal(np.load(io.BytesIO(b"".join(server.client.play(frames.id)))), frames.pixels)
