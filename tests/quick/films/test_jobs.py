"""Films through the real API, dispatcher and replicas on the stand-in for Serve."""

import json

import pytest
import yaml

from aiprod_client import Shot, VideoSettings, payloads
from aiprod_client.grpc_client import ask_for
from aiprod_components.media.decode import decode_video
from tests.support.bodies import body_for, footage, image_url, picture, sound, video_url
from tests.support.commands import refused, run
from tests.support.deployments.api.asking import eventually
from tests.support.whole_server import SHORT, whole_server

DEFAULTS = {name: value for name, value in SHORT.items() if name != "prompt"}
SHOTS = [{"prompt": "a red ball"}, {"prompt": "a blue ball", "continues": True}, {"prompt": "a yellow square"}]
SQUARE = footage(64, 64, num_frames=4)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with whole_server(tmp_path_factory.mktemp("server")) as made:
        yield made


def content(server, video):
    assert video["status"] == "completed", video
    return server.http.get(f"/v1/videos/{video['id']}/content").content


def denoised(server):
    return sorted(step.removesuffix("_draft") for step in server.runs if step.endswith("_draft"))


def test_a_film_is_one_job_whose_plan_has_its_length_and_price(server):
    plan = server.http.post("/v1/plans", json=DEFAULTS | {"shots": SHOTS}).json()
    video = server.make(DEFAULTS | {"shots": SHOTS})
    assert (plan["num_frames"], video["num_frames"], video["pipeline"]) == (14, 14, "film")
    assert decode_video(content(server, video)).shape == (14, 32, 32, 3)
    assert video["cost"] == pytest.approx(sum(step["cost"] for step in plan["steps"]), abs=1e-3)
    assert server.http.get(f"/v1/videos/{video['id']}/content", params={"variant": "spritesheet"}).status_code == 200


@pytest.mark.parametrize(("changed", "computed"), [(0, ["shot_0", "shot_1"]), (1, ["shot_1"]), (2, ["shot_2"])])
def test_a_changed_shot_is_computed_with_those_that_continue_it_and_no_other(server, changed, computed):
    body = DEFAULTS | {"seed": 10 + changed, "shots": SHOTS}
    server.make(body)
    server.runs.clear()
    content(
        server, server.make(body | {"shots": [shot | {"prompt": "a green ball"} if shot is SHOTS[changed] else shot for shot in SHOTS]})
    )
    assert denoised(server) == computed


def test_a_shot_that_waits_holds_up_no_independent_one(server):
    server.runs.clear()
    server.held.add("shot_0_draft")
    video_id = server.ask(DEFAULTS | {"seed": 21, "shots": SHOTS})
    eventually(lambda: "shot_2_segment" in server.runs)
    server.held.clear()
    content(server, server.ended(video_id))


@pytest.mark.parametrize("lost", ["shot_1_draft", "shot_1_segment", "video"])
def test_a_lost_replica_repeats_no_denoising_and_gives_the_same_film(server, tmp_path, lost):
    body = DEFAULTS | {"seed": 30 + len(lost), "shots": SHOTS[:2]}
    server.runs.clear()
    server.lost.add(lost)
    video = server.make(body)
    assert not server.lost
    assert server.runs.count("shot_0_draft") == 1
    (tmp_path / "film.yaml").write_text(yaml.safe_dump(body))
    made = run("generate", "--film", str(tmp_path / "film.yaml"), "--local", "-o", str(tmp_path / "film.mp4"))
    assert made.exit_code == 0, made.output
    assert (decode_video(content(server, video)).float() - decode_video((tmp_path / "film.mp4").read_bytes())).abs().mean() < 1


def test_a_shot_may_be_a_video_that_is_still_queued(server):
    server.held.add("draft")
    source = server.ask(SHORT | {"seed": 23})
    film_id = server.ask(DEFAULTS | {"shots": [{"video": source}, {"prompt": "a blue ball", "continues": True}]})
    assert server.http.get(f"/v1/videos/{film_id}/request").json()["fields"]["shots"][0] == {"video": source}
    server.held.clear()
    assert len(decode_video(content(server, server.ended(film_id)))) == 9


def test_the_stored_request_with_its_files_makes_the_film_again(server):
    shots = [{"prompt": "a red ball", "input_reference": image_url(picture(32, 32))}, SHOTS[1], {"video": video_url(SQUARE), "mute": True}]
    video = server.http.post("/v1/videos", data={"shots": json.dumps(shots)} | DEFAULTS, files={"sound": sound()}).json()
    request = server.http.get(f"/v1/videos/{video['id']}/request").json()
    assert request["files"] == {"shots.0.input_reference": "image", "shots.2.video": "video", "sound": "audio"}
    files = {name: server.http.get(f"/v1/videos/{video['id']}/uploads/{name}").raise_for_status().content for name in request["files"]}
    fields = {name: value if isinstance(value, str) else json.dumps(value) for name, value in request["fields"].items()}
    again = server.http.post(request["path"], data=fields, files=files).json()
    assert content(server, server.ended(again["id"])) == content(server, server.ended(video["id"]))


def test_both_clients_and_the_command_send_the_same_film(server, tmp_path, monkeypatch):
    for name, data in (("first.png", picture(32, 32)), ("end.mp4", SQUARE), ("music.wav", sound())):
        (tmp_path / name).write_bytes(data)
    shots = [Shot("a red ball", VideoSettings(image=tmp_path / "first.png")), Shot(video=tmp_path / "end.mp4", fade_seconds=0.125)]
    settings = VideoSettings(**DEFAULTS, shots=shots, sound=tmp_path / "music.wav")
    by_http = server.client.generate("", settings).data
    assert server.grpc.download(server.ended(server.grpc.create(ask_for("", settings)).id)["id"]) == by_http
    monkeypatch.setattr(payloads, "MAX_JSON_BYTES", 0)  # as for large files
    assert server.client.generate("", settings).data == by_http
    listed = [{"prompt": "a red ball", "input_reference": "first.png"}, {"video": "end.mp4", "fade_seconds": 0.125}]
    (tmp_path / "film.yaml").write_text(yaml.safe_dump(DEFAULTS | {"seed": 99, "sound": "music.wav", "shots": listed}))
    made = run("generate", "--film", str(tmp_path / "film.yaml"), "--seed", "3", "-o", str(tmp_path / "film.mp4"), server=server.server.url)
    assert made.exit_code == 0, made.output
    assert (tmp_path / "film.mp4").read_bytes() == by_http


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("- prompt: a ball", "must have `shots`"),
        ("shots: [{video: none.mp4}]", "none.mp4' cannot be read"),
        ("shots: &a [*a]", "itself"),
        ("{prompt: [a], shots: [{}]}", "must be a text"),
        ("shots: [a ball]", "an object"),
    ],
)
def test_a_bad_film_file_is_explained(tmp_path, text, said):
    (tmp_path / "film.yaml").write_text(text)
    assert said in refused(run("plan", "--film", str(tmp_path / "film.yaml")), code=2)


BALL = {"prompt": "a ball"}


@pytest.mark.parametrize(
    ("fields", "param", "said"),
    [
        ({"shots": []}, "shots", "1 to 50"),
        ({"shots": [BALL] * 51}, "shots", "got 51"),
        ({"shots": [BALL, {}]}, "shots.1.prompt", "required"),
        ({"shots": [BALL, BALL | {"promt": "x"}]}, "shots.1.promt", "prompt"),
        ({"shots": [BALL | {"continues": True}]}, "shots.0.continues", "the first"),
        ({"shots": [BALL, BALL | {"continues": True, "fade_seconds": 0.1}]}, "shots.1.fade_seconds", "leave fade_seconds out"),
        ({"shots": [BALL, BALL | {"continues": True, "input_reference": image_url(picture())}]}, "shots.1.continues", "leave one out"),
        ({"shots": [BALL, BALL | {"fade_seconds": 5}]}, "shots.0", "lower fade_seconds"),
        ({"shots": [BALL | {"model": "sora"}]}, "shots.0.model", "miniature"),
        ({"shots": [BALL | {"webhook_url": "http://127.0.0.1/"}]}, "shots.0.webhook_url", "whole film"),
        ({"shots": [BALL | {"shots": [BALL]}]}, "shots.0.shots", "list all shots"),
        ({"shots": [BALL], "sound_volume": 2}, "sound_volume", "send sound"),
        (
            {"shots": [{"video": video_url(SQUARE)}, BALL | {"continues": True}], "input_reference": image_url(picture())},
            "input_reference",
            "none takes",
        ),
        ({"shots": [{"video": video_url(SQUARE), "reference_video": video_url(SQUARE)}]}, "shots.0.reference_video", "leave one"),
        ({"shots": [BALL], "draft": True}, "shots.0.draft", "fewer steps"),
        ({"shots": [BALL, BALL | {"video": video_url(SQUARE)}]}, "shots.1.prompt", "leave one of them out"),
        ({"shots": [BALL, {"video": video_url(b"no video")}]}, "shots.1.video", "video"),
        ({"shots": [BALL, {"video": video_url(SQUARE), "seconds": 3}]}, "shots.1.seconds", "at most"),
        ({"shots": [BALL, {"video": "video_" + "0" * 32}]}, "shots.1.video.file_id", "video_0000"),
        ({"shots": [BALL, {"video": video_url(footage(128, 64))}]}, "shots", "allow_partial"),
        ({"shots": [BALL | {"fps": 1, "num_frames": 9}] * 40}, "shots", "may last 300 s"),
    ],
)
def test_a_bad_film_is_refused_with_the_shot_and_the_way_out(server, fields, param, said):
    error = server.http.post("/v1/videos", json=DEFAULTS | fields).json()["error"]
    assert (error["param"], said in error["message"]) == (param, True), error


@pytest.mark.parametrize("route", ["{}/remix", "extensions"])
def test_a_film_is_changed_by_its_shots_alone(server, route):
    video_id = server.make(DEFAULTS | {"shots": SHOTS})["id"]
    more = {"video": {"id": video_id}, "seconds": 1} if route == "extensions" else {}
    assert "other shots" in server.http.post(f"/v1/videos/{route.format(video_id)}", json=BALL | more).json()["error"]["message"]


def test_a_batch_may_hold_films(server):
    file_id = server.client.upload_requests([("ad", DEFAULTS | {"shots": SHOTS[:2]})])
    (result,) = server.client.follow_batch(server.client.create_batch(file_id))
    assert result.video.num_frames == 9


@pytest.mark.parametrize(
    ("fields", "count"),
    [
        ({"continues": True, "shots": [BALL] * 3}, 13),
        ({"fade_seconds": 0.125, "shots": [BALL, {"video": video_url(SQUARE)}]}, 7),
        ({"draft": False, "shots": [BALL | {"output_format": "mp4"}]}, 5),
        ({"shots": [BALL | {"fps": 24}, BALL]}, 10),
        ({"model": "miniature/distilled", "pipeline": None, "shots": [BALL | {"pipeline": "ti2vid_one_stage"}]}, 5),
    ],
)
def test_shots_take_the_defaults_that_suit_them(server, fields, count):
    plan = server.http.post("/v1/plans", json=DEFAULTS | fields).json()
    assert plan.get("num_frames") == count, plan


def test_a_shot_may_be_a_silent_file_that_was_a_video_of_its_own_before(server):
    flow = body_for("optical_flow", seed=1)
    content(server, server.make(flow))
    server.runs.clear()
    video = server.make({"shots": [flow]})
    assert (video["status"], {step["attempt"] for step in video["stages"]}) == ("completed", {1})
    assert server.runs.count("shot_0_segment") == 1


def test_a_films_file_has_keyframes_by_path_and_gives_way_to_options(tmp_path):
    (tmp_path / "key.png").write_bytes(picture(64, 64))
    (tmp_path / "film.yaml").write_text("{aspect_ratio: '16:9', shots: [{prompt: a ball, keyframes: [{frame: 8, file: key.png}]}]}")
    assert json.loads(run("plan", "--film", str(tmp_path / "film.yaml"), "--size", "64x64", "--json").stdout)["size"] == "64x64"


@pytest.mark.parametrize("is_line", [True, False])
def test_the_batch_command_makes_films_with_the_files_of_their_shots(server, tmp_path, is_line):
    (tmp_path / "end.mp4").write_bytes(SQUARE)
    body = SHORT | {"shots": [BALL, {"video": "end.mp4"}]}
    (tmp_path / "ads.jsonl").write_text(
        "".join(json.dumps({"custom_id": name, **({"body": body} if is_line else body)}) + "\n" for name in "ab")
    )
    made = run("batch", str(tmp_path / "ads.jsonl"), "-o", str(tmp_path / "ads"), server=server.server.url)
    assert made.exit_code == 0, made.output
    assert len(decode_video((tmp_path / "ads/a.mp4").read_bytes())) == 9


def test_the_command_does_not_write_a_film_over_one_of_its_shots(tmp_path):
    (tmp_path / "end.mp4").write_bytes(SQUARE)
    (tmp_path / "film.yaml").write_text("shots: [{video: end.mp4}]")
    refused(run("generate", "--film", str(tmp_path / "film.yaml"), "--local", "-o", str(tmp_path / "end.mp4")), code=2)
    assert (tmp_path / "end.mp4").read_bytes() == SQUARE
