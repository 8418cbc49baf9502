"""Jobs of the miniature and of a model on another server, with a moderator that passes, refuses, is slow, is away or answers nonsense."""

import json
from contextlib import suppress

import openai
import pytest

from aiprod.cli.terminal import job_fields
from aiprod_client import AiprodClientError, PreviewEvent, VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_components.architectures.remote import engine
from deployments.service.content import VARIANTS
from deployments.storage.artifacts import ArtifactStore
from tests.support.bodies import footage, image_url, picture, video_url
from tests.support.components.architectures.remote.engines import VllmOmni, running
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.api.receiver import receiving
from tests.support.deployments.moderation.stand_in import verdict
from tests.support.whole_server import SHORT, whole_server

SETTINGS = VideoSettings(**{name: value for name, value in SHORT.items() if name != "prompt"})
TROUBLE = {
    "refuses": (lambda moderator, item: verdict(item, flagged=True), "moderation_blocked"),
    "is slow": (lambda moderator, item: moderator.closing.wait() and verdict(item), "moderation_unavailable"),
    "is away": (lambda moderator, item: None, "moderation_unavailable"),
    "answers nonsense": (lambda moderator, item: (200, b'{"results": [{"flagged": "no"}]}'), "moderation_unavailable"),
}


def open_routes(server, video_id):
    """Name the routes by which frames of an existing job leave, or a link to them."""
    path, found = f"/v1/videos/{video_id}", set()
    links = server.http.post(f"{path}/links").json()
    for variant in VARIANTS:
        if not server.http.get(links[variant]).is_error:
            found.add(f"link {variant}")
        for headers in ({}, {"range": "bytes=0-99"}):
            if not server.http.get(f"{path}/content", params={"variant": variant}, headers=headers).is_error:
                found.add(f"content {variant}")
        with suppress(AiprodClientError):
            server.grpc.download(video_id, variant=variant)
            found.add(f"DownloadVideo {variant}")
    edit = {"prompt": "a blue ball", "video": {"id": video_id}}
    return found | ({"edits"} if server.http.post("/v1/videos/edits", json=edit).status_code != 409 else set())


def watched(server, body):
    """Make a video whose previews are asked for before its first step. Return its id and its events."""
    server.held.add("prompt")
    events = server.client.stream(video_id := server.ask(body))
    first = next(events)
    server.held.discard("prompt")
    return video_id, [first, *events]


def test_checks_are_steps_of_the_plan_and_change_neither_frames_nor_cost(tmp_path, moderator):
    with whole_server(tmp_path / "off") as server:
        plain, plain_plan = server.make(SHORT), server.client.plan("a red ball", SETTINGS)
    with whole_server(tmp_path / "on", moderation=moderator.settings()) as server:
        video, plan = server.make(SHORT), server.client.plan("a red ball", SETTINGS)
        job, message, routes = server.client.retrieve(video["id"]), server.grpc.get(video["id"]), open_routes(server, video["id"])
    steps = [step["name"] for step in plain_plan["steps"]]
    assert (
        [step["name"] for step in plan["steps"]] == [line["step"] for line in video["stages"]] == ["check_request", *steps, "check_video"]
    )
    assert (video["frames_sha256"], video["cost"], plan["totals"]) == (plain["frames_sha256"], plain["cost"], plain_plan["totals"])
    assert [(each.flagged, each.checked) for each in (job.stages[-1].verdict, message.stages[-1].verdict)] == [(False, 2)] * 2
    assert dict(job_fields(job))["moderation"] == "nothing refused; 3 texts and frames checked"
    assert {"content video", "content thumbnail", "link video", "DownloadVideo spritesheet", "edits"} <= routes


@pytest.mark.parametrize(
    ("fields", "subject"),
    [
        ({"prompt": "a fight"}, "the prompt"),
        ({"num_frames": 41, "next_prompts": ["a fight"]}, "a later prompt"),
        ({"input_reference": image_url(picture())}, "an uploaded image"),
        (
            {"pipeline": "retake", "reference_video": video_url(footage()), "from_seconds": 0, "to_seconds": 0.1},
            "an uploaded video at 0.0 s",
        ),
    ],
)
def test_a_refused_request_reaches_no_stage_and_its_verdict_is_stored(tmp_path, moderator, fields, subject):
    moderator.on_text, moderator.on_image = lambda text: verdict(text, flagged="fight" in text), lambda item: verdict(item, flagged=True)
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        answer = server.http.post("/v1/videos/sync", json={**SHORT, **fields})
        (receipt,) = server.api.storage.jobs.get(answer.headers["x-aiprod-video-id"]).receipts
    assert (answer.status_code, answer.json()["error"]["code"], server.runs) == (400, "moderation_blocked", ["check_request"])
    assert f"refused {subject} (violence)" in answer.json()["detail"]
    assert receipt["verdict"] | {"flagged": True, "subject": subject, "categories": ["violence"]} == receipt["verdict"]


def test_a_rate_limit_costs_a_finished_video_no_attempt(tmp_path, moderator):
    moderator.on_image = lambda item: verdict(item) if len(moderator.pictures) > 3 else (429, b"{}")
    moderator.headers = {"retry-after": "0.05"}
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        assert (server.make(SHORT)["status"], server.runs.count("video")) == ("completed", 1)


def test_the_operator_can_refuse_lower_scores_than_the_server_flags(tmp_path, moderator):
    with whole_server(tmp_path, moderation=moderator.settings(refuse={"hate": 0.01})) as server:
        assert server.make(SHORT)["error"]["message"].startswith("moderation has refused the prompt (hate)")


@pytest.mark.parametrize("trouble", [pytest.param(name, marks=[] if "nonsense" in name else pytest.mark.slow) for name in TROUBLE])
def test_no_frame_leaves_by_any_route_when_the_moderator(tmp_path, moderator, monkeypatch, trouble):
    answer, code = TROUBLE[trouble]
    moderator.on_image = lambda item: answer(moderator, item)
    monkeypatch.setattr(ArtifactStore, "link", lambda store, key: f"http://127.0.0.1/{key}")  # as a bucket signs them
    settings = moderator.settings()
    settings["pictures"]["timeout_s"] = 0.05 if trouble == "is slow" else 30
    outgoing = {"enabled": True, "allow_networks": ["127.0.0.0/8"]}
    with whole_server(tmp_path, moderation=settings, outgoing=outgoing) as server, receiving() as hook:
        video_id, events = watched(server, {**SHORT, "webhook_url": hook.url})
        assert {"1/video", "1/thumbnail", "1/preview"} <= server.files(video_id) and server.runs.count("video") == 1
        assert events[-1].job.error.code == code and not any(isinstance(event, PreviewEvent) for event in events)
        assert open_routes(server, video_id) == set()
        assert [event.WhichOneof("event") for event in server.grpc.watch(video_id)] == ["video"]
        # New jobs, which find the unchecked steps in the cache.
        assert server.http.post("/v1/videos/sync", json=SHORT).json()["error"]["code"] == code
        assert server.ended(server.client.remix(video_id, SHORT["prompt"]).id)["error"]["code"] == code
        assert server.http.post("/v1/videos/extensions", json={"prompt": "on", "seconds": 1, "video": {"id": video_id}}).status_code == 409
        still = {"prompt": "a red ball", "size": "64x64", "num_inference_steps": 1}
        assert server.http.post("/v1/images/generations", json=still).json()["error"]["code"] == code
        draft = server.make({**SHORT, "draft": True})
        assert (draft["error"]["code"], open_routes(server, draft["id"])) == (code, set())
        kinds = set()
        with pytest.raises(AiprodClientError, match=code):
            kinds.update(message.WhichOneof("event") for message in server.grpc.generate(ask_for(SHORT["prompt"], SETTINGS)))
        assert kinds == {"video"}
        assert json.loads(hook.next(timeout=60)[1])["data"] == {"id": video_id, "status": "failed", "error": vars(events[-1].job.error)}


@pytest.mark.slow
def test_nothing_leaves_while_the_moderator_thinks(tmp_path, moderator):
    moderator.on_image = lambda item: moderator.closing.wait() and verdict(item)
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        server.held.add("prompt")
        video_id = server.ask(SHORT)
        assert open_routes(server, video_id) == set()  # which asks for previews
        server.held.clear()
        eventually(lambda: {"1/video", "1/preview"} <= server.files(video_id))
        assert open_routes(server, video_id) == set()
        moderator.closing.set()
        assert server.ended(video_id)["status"] == "completed"


@pytest.mark.slow
def test_a_preview_is_shown_once_it_has_passed_and_until_its_video_is_refused(tmp_path, moderator):
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        server.held |= {"prompt", "video"}
        events = server.client.stream(video_id := server.ask({**SHORT, "num_inference_steps": 8}))
        next(events)
        server.held.remove("prompt")
        preview = next(event for event in events if isinstance(event, PreviewEvent))
        events.close()
        assert preview.image.startswith(b"RIFF") and moderator.pictures and "content preview" in open_routes(server, video_id)
        moderator.on_image = lambda item: verdict(item, flagged=True)
        server.held.clear()
        assert (server.ended(video_id)["error"]["code"], open_routes(server, video_id)) == ("moderation_blocked", set())


@pytest.mark.slow
def test_videos_from_before_moderation_are_not_shown_and_their_cached_results_are_checked(tmp_path, moderator):
    with whole_server(tmp_path) as server:
        old, _ = watched(server, SHORT)
        assert {"content video", "content preview"} <= open_routes(server, old)
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        assert open_routes(server, old) - {"edits"} == set()
        assert "before moderation was turned on" in server.http.get(f"/v1/videos/{old}/content").json()["detail"]
        moderator.on_image = lambda item: verdict(item, flagged=True)
        edited = server.ended(server.client.edit("a blue ball", old).id)
        assert edited["error"]["message"].startswith("moderation has refused an uploaded video")
        assert server.make(SHORT)["error"]["message"].startswith("moderation has refused the frame")
        moderator.on_image = verdict
        remixed = server.client.wait(server.client.remix(old, SHORT["prompt"]))
        assert [(line.step, line.cache_hit) for line in remixed.stages] == [
            ("check_request", False),
            ("video", True),
            ("check_video", False),
        ]
        assert remixed.frames_sha256 == server.client.retrieve(old).frames_sha256 and server.client.download(remixed).size


@pytest.mark.slow
def test_a_still_is_checked_and_an_audio_needs_no_check_of_frames(tmp_path, moderator):
    moderator.on_image = lambda item: verdict(item, flagged=True)
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        assert server.make({**SHORT, "num_frames": 1})["error"]["code"] == "moderation_blocked"
        audio = server.http.post("/v1/videos/sync", json={"prompt": "a ball", "pipeline": "text_to_audio", "num_inference_steps": 2})
    assert audio.headers["content-type"] == "audio/mp4"


def test_a_model_on_another_server_is_asked_only_after_the_check_and_only_once(tmp_path, moderator, monkeypatch):
    monkeypatch.setattr(engine, "POLL_SECONDS", 0.01)
    moderator.on_text, moderator.on_image = lambda text: verdict(text, flagged="fight" in text), lambda item: None
    omni, asked = VllmOmni(), {"num_frames": 9, "size": "64x64"}
    with running(omni) as other:
        families = [{"name": "h3", "url": f"{other.url}/v1", "engine": "vllm-omni"}]
        with whole_server(tmp_path, families=families, moderation=moderator.settings()) as server:
            assert (server.make({**asked, "prompt": "a fight"})["error"]["code"], omni.asked) == ("moderation_blocked", [])
            unchecked = server.make({**asked, "prompt": "a ball"})
            assert (unchecked["error"]["code"], len(omni.asked)) == ("moderation_unavailable", 1)
            assert open_routes(server, unchecked["id"]) == set()
            moderator.on_image = verdict
            assert server.make({**asked, "prompt": "a ball"})["status"] == "completed"


@pytest.mark.slow
def test_drafts_their_finish_and_batches_are_checked_like_any_job(tmp_path, moderator):
    moderator.on_text = lambda text: verdict(text, flagged="fight" in text)
    with whole_server(tmp_path, moderation=moderator.settings()) as server:
        plan = server.http.post("/v1/plans", json={**SHORT, "draft": True}).json()
        draft = server.make({**SHORT, "draft": True})
        assert (plan["steps"][-1]["name"], plan["size"], draft["status"]) == ("check_video", draft["size"], "completed")
        moderator.on_image = lambda item: verdict(item, flagged=True)
        finished = server.ended(server.http.post(f"/v1/videos/{draft['id']}/finish").json()["id"])
        assert (finished["error"]["code"], open_routes(server, finished["id"])) == ("moderation_blocked", set())

        lines = [
            {"custom_id": text, "method": "POST", "url": "/v1/videos", "body": SHORT | {"prompt": text}} for text in ("a fight", "a star")
        ]
        with openai.OpenAI(base_url=f"{server.server.url}/v1", api_key="none") as client:
            file = client.files.create(file=("a.jsonl", "\n".join(map(json.dumps, lines)).encode()), purpose="batch")
            batch = client.batches.create(input_file_id=file.id, endpoint="/v1/videos", completion_window="24h")
            eventually(lambda: client.batches.retrieve(batch.id).status == "completed")
            errors = client.files.content(client.batches.retrieve(batch.id).error_file_id).text.splitlines()
        assert [json.loads(line)["error"]["code"] for line in errors] == ["moderation_blocked"] * 2
