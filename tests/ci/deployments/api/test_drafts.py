"""A draft is finished later, by real replicas of the miniature. The tests of LTX-2 and diffusers have the same for their models."""

import shutil
from dataclasses import replace

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.local import LocalStages
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.drafts import sampled_step
from deployments.api.proto.messages import video_message
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.bodies import body_for, image_url, picture
from tests.support.components.families.other_weights import perturbed
from tests.support.deployments.api.asking import NOBODY, SMALL, asked, made
from tests.support.deployments.api.databases import add_empty_database
from tests.support.finishing import WITH_DRAFTS, check_finishing, computed
from tests.support.parameters import slow_but
from tests.support.small_videos import CPU, run_steps
from tests.support.threads import torch_threads
from tests.support.wording import mentions

BODY = {**SMALL, "num_inference_steps": 3}
DRAFT = {**BODY, "draft": True}
STEPS = {"ti2vid_two_stages": 6, "ti2vid_one_stage": 6, "keyframe_interpolation": 6, "retake": 6, "audio_to_video": 6}
MORE = {
    "long": {"num_frames": 41},
    "picture": {"input_reference": image_url(picture())},
    "made picture": {"first_frame_model": "miniature", "pipeline": "ti2vid_one_stage"},
    "still": {"num_frames": 1},
    "remembering sampler": {"sampler": "dpmpp_2m", "num_inference_steps": 12, "projected_guidance": {}},
    "noisy sampler": {"sampler": "euler_ancestral"},
    "twice the frames": {"double_frame_rate": True},
}


@pytest.fixture(scope="module")
def replicas():
    with torch_threads(1):
        yield Replicas(FAMILY)


@pytest.fixture
def server(replicas, tmp_path):
    add_empty_database(tmp_path)
    return OneProcess(tmp_path, replicas)


@pytest.mark.parametrize("pipeline", slow_but([name for name in WITH_DRAFTS if name != "native"], "ti2vid_two_stages"))
def test_a_finished_draft_is_the_video_made_at_once(pipeline, replicas, tmp_path):
    check_finishing(replicas, tmp_path, body_for(pipeline, num_inference_steps=STEPS.get(pipeline)))


@pytest.mark.slow
@pytest.mark.parametrize("case", MORE)
def test_so_it_is_with_other_fields(case, replicas, tmp_path):
    check_finishing(replicas, tmp_path, SMALL | {"num_inference_steps": 6} | MORE[case])


def test_a_draft_shows_what_the_network_expects():
    """One Euler step to noise level 0 arrives there."""
    fields, stages = {"prompt": "a red ball", "seed": 1, "num_frames": 5, "height": 64, "width": 64}, LocalStages(FAMILY, device=CPU)
    draft = parse_request(fields | {"draft": True, "num_inference_steps": 9}, family=FAMILY).plan(FAMILY)
    pause = sampled_step(draft).call
    short = parse_request(fields | {"sigmas": (*pause.call.sampling.sigmas[: pause.steps], 0.0)}, family=FAMILY).plan(FAMILY)
    shown, expected = (run_steps(replace(plan, steps=plan.steps[:2]), stages)["draft"].video for plan in (draft, short))
    assert pause.steps > 1 and torch.allclose(shown, expected, atol=1e-4)  # float32, in another order


def test_receipts_name_the_loras_of_steps_that_ran_or_were_kept(server):
    body = BODY | {"loras": [{"name": "patterns", "scale": 0.5}, {"name": "patterns_refiner"}]}
    expected = {"denoiser": [{"name": "patterns", "scale": 0.5}], "refiner": [{"name": "patterns_refiner", "scale": 1.0}]}
    first, again = server.make(body), server.make(body | {"double_frame_rate": True})
    assert {line["stage"]: line["loras"] for line in first["stages"] if "loras" in line} == expected
    assert {line["stage"]: line.get("loras") for line in again["stages"] if line["cache_hit"]}["refiner"] == expected["refiner"]
    assert [lora.name for line in video_message(first).stages for lora in line.loras] == ["patterns", "patterns_refiner"]


def test_the_draft_may_be_deleted_once_its_video_is_asked_for(server):
    body = BODY | MORE["picture"]
    expected, draft = server.make(body), server.make(body | {"draft": True})
    waiting = server.post(f"/{draft['id']}/finish")
    server.client.delete(f"/v1/videos/{draft['id']}")
    assert server.api.storage.artifacts.keys_under(f"videos/{draft['id']}") == []
    server.empty_result_cache()
    finished = server.run(waiting)
    assert (finished["frames_sha256"], finished["warnings"]) == (expected["frames_sha256"], expected["warnings"])
    assert computed(finished).isdisjoint({"prompt", "first_frame_half"})


def test_a_draft_keeps_what_it_found_in_the_result_cache(server, replicas):
    first, second = server.make(DRAFT), server.make(DRAFT)
    assert computed(second) == {"video"}
    server.client.delete(f"/v1/videos/{first['id']}")
    server.empty_result_cache()
    before, paused_after = replicas.sampler_steps(), sampled_step(asked(**DRAFT).plan).call.steps
    assert "prompt" not in computed(server.finish(second))
    assert replicas.sampler_steps() - before == BODY["num_inference_steps"] - paused_after


def test_with_other_weights_the_video_is_theirs_alone_and_says_so(server, tmp_path):
    draft = server.make(DRAFT)
    weights = perturbed(shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights"), "denoiser")
    later = OneProcess(tmp_path, Replicas(make_family("miniature", weights=str(weights))))
    finished = later.finish(draft)
    later.empty_result_cache()
    assert finished["frames_sha256"] == later.make(BODY)["frames_sha256"]
    assert mentions(finished["warnings"][-1], f"not go on ... {draft['id']}")


@pytest.mark.slow
def test_a_damaged_state_is_made_again_with_a_warning(server):
    draft, store = server.make(DRAFT), server.api.storage.artifacts
    (state,) = (key for key in store.keys_under("steps") if key.endswith(".paused"))
    store.put(state, store.get(state)[:-4] + b"harm")
    finished = server.finish(draft)
    assert draft["id"] in finished["warnings"][-1]
    server.empty_result_cache()
    assert finished["frames_sha256"] == server.make(BODY)["frames_sha256"]


def test_a_draft_is_kept_for_a_week_where_its_video_is_kept_for_a_day(replicas, tmp_path):
    add_empty_database(tmp_path)
    server = OneProcess(tmp_path, replicas, retention_hours=24)
    draft = server.make(DRAFT)
    videos = draft, server.finish(draft)
    assert [round((video["expires_at"] - video["completed_at"]) / 3600) for video in videos] == [168, 24]
    assert [(video["draft"], video["finished_from_video_id"], video["size"]) for video in videos] == [
        (True, None, "32x32"),
        (False, draft["id"], "64x64"),
    ]


@pytest.mark.parametrize("pipeline", ["ti2vid_two_stages", "ti2vid_one_stage", "distilled"])
def test_quotas_count_each_step_once(pipeline, api):
    client = api.client()
    draft = client.post("/v1/videos", json={"prompt": "a red ball", "pipeline": pipeline, "draft": True}).json()
    api.finish(api.claim())
    rest = client.post(f"/v1/videos/{draft['id']}/finish", json={"priority": 7}).json()
    whole = client.post("/v1/videos", json={"prompt": "a red ball", "pipeline": pipeline}).json()["cost"]
    assert draft["cost"] <= 0.4 * whole < whole < draft["cost"] + rest["cost"] <= 1.15 * whole
    assert (rest["priority"], rest["seed"]) == (7, draft["seed"])


def test_a_tenant_cannot_finish_another_s_draft(make_api):
    api = make_api(keys=True)
    alice, bob, reader = api.client(api.key("alice")), api.client(api.key("bob")), api.client(api.key("alice", "read"))
    draft = alice.post("/v1/videos", json=DRAFT).json()["id"]
    api.finish(api.claim())
    assert [client.post(f"/v1/videos/{draft}/finish").status_code for client in (bob, reader, alice)] == [404, 403, 200]
    theirs, unknown = (bob.post(f"/v1/videos/{video}/finish").json()["detail"] for video in (draft, NOBODY))
    assert theirs.replace(draft, NOBODY) == unknown


def test_only_a_completed_draft_is_finished_and_none_is_built_on(api):
    client, draft, video = api.client(), made(api, draft=True, **MORE["picture"])["id"], made(api)["id"]

    def refusal(path, status, **body):
        answer = client.post(f"/v1/videos/{path}", json=body)
        assert answer.status_code == status
        return answer.json()["detail"]

    assert mentions(refusal(f"{draft}/finish", 409), f"{draft} is queued ... wait")
    for _ in range(2):
        api.finish(api.claim())
    assert mentions(refusal(f"{video}/finish", 409), f"{video} is no draft ... draft: true")
    assert refusal(f"{draft}/finish", 400, prompt="a cube").startswith("prompt is not a field")
    for path, more in {"edits": {}, "extensions": {"seconds": 1}}.items():
        assert f"{draft} is a draft; finish" in refusal(path, 409, prompt="on", video={"id": draft}, **more)
    assert client.post(f"/v1/videos/{draft}/remix", json={"prompt": "a blue ball"}).json()["draft"]
    api.storage.artifacts.delete_under(f"videos/{draft}/uploads")
    assert f"uploads of video {draft}" in refusal(f"{draft}/finish", 404)


def test_a_repeated_finish_leaves_one_job_and_copies_no_files(replicas, tmp_path):
    add_empty_database(tmp_path)
    server = OneProcess(tmp_path, replicas, queue={"max_queued": 1})
    draft = server.make(DRAFT)["id"]
    first, again, third = (server.client.post(f"/v1/videos/{draft}/finish", headers={"idempotency-key": key}) for key in "aab")
    assert (again.json()["id"], third.status_code) == (first.json()["id"], 429)
    assert set(server.api.storage.artifacts.folders("videos")) == {draft}


def test_what_cannot_be_a_draft_is_refused(make_api):
    remote = make_family("far", url="http://127.0.0.1:1/v1", engine="sglang")
    client = make_api(RequestReader({"miniature": FAMILY, "far": remote})).client()
    elsewhere = "not a field ... denoises ... leave it out"
    for body, message in (
        ({"prompt": "a red ball", "model": "far"}, elsewhere),
        (body_for("text_to_audio"), elsewhere),
        (body_for("optical_flow"), elsewhere),
        (BODY | {"best_of": 2}, "best_of ... leave one"),
    ):
        error = client.post("/v1/videos", json=body | {"draft": True}).json()["error"]
        assert error["param"] == "draft" and mentions(error["message"], message)


def test_the_draft_of_a_long_video_is_its_first_chunk(api):
    draft = made(api, draft=True, num_frames=97, size="128x128")
    (warning,) = draft["warnings"]
    assert draft["num_frames"] == 33 and "first 33 of 97 frames" in warning


def test_a_draft_shows_the_video_and_not_the_first_frame_that_its_own_model_makes(api):
    plain, begun = made(api, draft=True), made(api, draft=True, first_frame_model="miniature")
    assert (begun["size"], begun["num_frames"]) == (plain["size"], plain["num_frames"])


def test_a_finish_is_streamed_if_its_draft_asked_for_that(api):
    draft = made(api, draft=True, stream=True, num_frames=97)["id"]
    api.finish(api.claim())
    finished = [api.client().post(f"/v1/videos/{draft}/finish", json=body).json() for body in ({}, {"stream": False})]
    assert [bool(video.get("stream")) for video in finished] == [True, False]


def test_a_draft_has_the_audio_that_was_sent_and_decodes_none():
    calls = {name: [type(step.call).__name__ for step in asked(**body_for(name, draft=True)).plan.steps] for name in STEPS}
    assert [name for name in calls if {"ReadAudio", "DecodeAudio"} & set(calls[name])] == ["audio_to_video"]


def test_a_request_without_a_draft_is_stored_as_older_servers_read_it(api):
    assert "draft" not in api.storage.jobs.get(made(api, draft=False)["id"]).record
