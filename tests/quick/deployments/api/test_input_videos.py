"""A video's id goes wherever a file goes, also while that video is queued. The tests take the dispatcher's part."""

import io
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_components.errors import StorageFullError
from aiprod_components.media.output.encode import encode_chunks
from deployments.jobs.records import Claim
from deployments.results.index import Key, ResultIndex, Role
from deployments.service.input_delivery import InputDelivery
from deployments.service.input_videos import InputVideos
from deployments.service.job_plans import load_job_request
from deployments.storage.artifacts import ArtifactStore, upload_folder
from testbed.servers.api import FAMILY
from tests.support.bodies import image_url, picture
from tests.support.deployments.api.asking import NOBODY, SMALL, made
from tests.support.wording import mentions

LEVELS = [40, 80, 120, 160, 200]  # the grey of each frame
CLIP = encode_chunks([torch.tensor(LEVELS, dtype=torch.uint8).view(1, 5, 1, 1, 1).expand(1, 5, 64, 96, 3).contiguous()], frame_rate=16.0)
WIDE = {"size": "96x64", "mute": True}


def finish(api, data=CLIP, media_type="video/mp4"):
    api.finish(api.claim(), {"video": (media_type, data)})


def deliver(api):
    return InputDelivery(InputVideos(api.storage, api.reader.families, False)).deliver_due()


def request_of(api, video):
    return load_job_request(api.storage.jobs.get(video["id"]), family=FAMILY, storage=api.storage)


def shown(api, video):
    return api.client().get(f"/v1/videos/{video['id']}").json()


def grey_of(png):
    return np.asarray(Image.open(io.BytesIO(png))).mean()


def after(api, source, **fields):
    return made(api, input_reference=f"{source['id']}/last_frame", size="auto", **fields)


def can_claim(api):
    return api.storage.jobs.claim("tester", 60, ["miniature"]) is not None


def test_the_last_frame_of_a_completed_video_is_downloaded_and_begins_the_next(api):
    source = made(api, **WIDE)
    finish(api)
    download = api.client().get(f"/v1/videos/{source['id']}/content", params={"variant": "last_frame"})
    assert download.headers["content-type"] == "image/png" and grey_of(download.content) == pytest.approx(200, abs=2)
    video = after(api, source)
    assert request_of(api, video).image.picture.data == download.content
    assert video["input_video_ids"] == [source["id"]] and "waiting_for" not in video and can_claim(api)


def test_the_last_frame_of_a_video_with_several_keyframes(api):
    levels = torch.linspace(20, 230, 600).byte().view(1, -1, 1, 1, 1).expand(1, 600, 32, 32, 3).contiguous()
    source = made(api)
    finish(api, encode_chunks([levels], frame_rate=16.0))
    assert grey_of(request_of(api, after(api, source)).image.picture.data) == pytest.approx(230, abs=2)


def test_a_job_waits_for_a_queued_video_and_then_equals_one_that_names_it_completed(api):
    source = made(api, **WIDE)
    waiting = after(api, source)
    assert (waiting["status"], waiting["waiting_for"], waiting["queue_position"]) == ("queued", [source["id"]], None)
    assert sum(each.count for each in api.storage.live.read()[0]) == 1, "autoscaling counts only the source"
    running = api.claim()
    assert running.id == source["id"] and deliver(api) == [] and not can_claim(api)
    api.finish(running, {"video": ("video/mp4", CLIP)})
    assert deliver(api) == [] and "waiting_for" not in shown(api, waiting)
    later = after(api, source)
    assert request_of(api, waiting) == request_of(api, later)
    assert (waiting["size"], waiting["cost"]) == (later["size"], later["cost"])
    assert api.claim().id == waiting["id"] and not api.storage.awaited.has_waiting()


def test_a_job_waits_for_all_of_its_videos_in_lists_too(api):
    first, second = made(api, **WIDE), made(api, num_frames=1)
    keyframes = [{"frame": 0, "file_id": f"{first['id']}/last_frame"}, {"frame": 4, "file_id": second["id"]}]
    video = made(api, keyframes=keyframes, num_inference_steps=None)
    finish(api)
    deliver(api)
    assert shown(api, video)["waiting_for"] == [second["id"]]
    finish(api, picture(64, 64), "image/png")
    assert not can_claim(api)
    deliver(api)
    begins, ends = (keyframe.picture.data for keyframe in request_of(api, video).keyframes)
    assert grey_of(begins) == pytest.approx(200, abs=2) and ends == picture(64, 64) and can_claim(api)


def test_a_form_and_an_edit_name_a_queued_video_as_their_clip(api):
    source = made(api, **WIDE)
    by_form = api.client().post("/v1/videos", data={"prompt": "a box", "reference_video": source["id"]}).json()
    edit = api.client().post("/v1/videos/edits", json={"prompt": "a box", "video": {"id": source["id"]}}).json()
    finish(api)
    deliver(api)
    for video in (by_form, edit):
        assert video["num_frames"] == 5 and request_of(api, video).reference_video.footage.data == CLIP


def test_an_extension_of_a_queued_video_waits_and_then_owns_its_results(api):
    source = made(api, num_frames=17)
    video = api.client().post("/v1/videos/extensions", json={"prompt": "on", "seconds": 1, "video": {"id": source["id"]}}).json()
    running = api.claim()
    assert video["waiting_for"] == [source["id"]] and not can_claim(api)
    index = ResultIndex(api.storage.database)
    index.own(Claim.of(running), {Key("shared", "a" * 64): Role.USED})
    api.finish(running)
    deliver(api)
    assert index.inherited(video["id"]) == {Key("shared", "a" * 64)} and can_claim(api)


def test_a_remix_of_a_waiting_job_waits_too(api):
    source = made(api, **WIDE)
    remix = api.client().post(f"/v1/videos/{after(api, source)['id']}/remix", json={"prompt": "a box"}).json()
    assert remix["waiting_for"] == [source["id"]]
    finish(api)
    deliver(api)
    assert grey_of(request_of(api, remix).image.picture.data) == pytest.approx(200, abs=2)


def test_a_video_may_be_deleted_as_soon_as_it_is_completed(api):
    source = made(api, **WIDE)
    video = after(api, source)
    finish(api)
    assert api.client().delete(f"/v1/videos/{source['id']}").status_code == 200
    assert deliver(api) == [] and grey_of(request_of(api, video).image.picture.data) == pytest.approx(200, abs=2)


def test_a_failure_reaches_the_end_of_a_chain_with_its_cause_and_a_retry_waits_again(api):
    first = made(api, **WIDE)
    second = after(api, first)
    third = after(api, second)
    api.storage.jobs.fail(Claim.of(api.claim()), {"code": "out_of_memory", "message": "the denoiser ran out of memory"}, [])
    assert [[job.id for job in deliver(api)] for _ in range(3)] == [[second["id"]], [third["id"]], []]
    error = shown(api, third)["error"]
    assert error["code"] == "input_failed" and mentions(error["message"], f"{second['id']} ... {first['id']} ... ran out of memory")
    api.storage.jobs.requeue_ended([first["id"], second["id"]])
    finish(api)
    assert not can_claim(api)
    deliver(api)
    assert api.claim().id == second["id"]


@pytest.mark.parametrize("method", ["POST", "DELETE"])
def test_a_job_fails_when_its_video_is_cancelled(api, method):
    source = made(api)
    video = after(api, source)
    api.client().request(method, f"/v1/videos/{source['id']}" + ("/cancel" if method == "POST" else "")).raise_for_status()
    deliver(api)
    assert mentions(shown(api, video)["error"]["message"], f"{source['id']}, was cancelled")
    refused = api.client().post("/v1/videos", json={**SMALL, "input_reference": f"{source['id']}/last_frame"})
    assert refused.status_code == (409 if method == "POST" else 404)


def test_a_job_that_never_got_its_input_costs_nothing(api):
    source = made(api)
    after(api, source)
    api.client().post(f"/v1/videos/{source['id']}/cancel")
    deliver(api)
    (row,) = api.client().get("/v1/usage").json()["data"]
    assert (row["cancelled"], row["failed"], row["cost"]) == (1, 1, 0)


def test_a_waiting_job_takes_no_place_in_the_queue_and_does_not_age_it(api):
    source = made(api)
    after(api, source)
    api.claim()
    assert api.storage.gauges.read().oldest == {"miniature": pytest.approx(0, abs=1e-3)}
    assert made(api)["queue_position"] == 1


def test_the_stored_request_of_a_waiting_job_names_its_videos(api):
    source = f"{made(api)['id']}/last_frame"
    plain = made(api, input_reference=source)
    listed = made(api, keyframes=[{"frame": 4, "file_id": source}], num_inference_steps=None)
    for video in (plain, listed):
        stored = api.client().get(f"/v1/videos/{video['id']}/request").json()
        again = api.client().post(stored["path"], json=stored["fields"]).json()
        assert stored["files"] == {} and request_of(api, again) == request_of(api, video)
    assert api.client().get(f"/v1/videos/{plain['id']}/uploads/input_reference").status_code == 409


def test_an_edit_by_a_bare_id_inherits_from_its_source(api):
    source = made(api, **WIDE, metadata={"order": "7"})
    edit = api.client().post("/v1/videos/edits", json={"prompt": "a box", "video": source["id"]}).json()
    assert (edit["size"], edit["metadata"]) == ("96x64", {"order": "7"})


def test_a_lost_upload_fails_only_its_job(api):
    source = made(api, **WIDE)
    keyframes = [{"frame": 0, "file_id": f"{source['id']}/last_frame"}, {"frame": 4, **image_url(picture(64, 64))}]
    damaged, healthy = (made(api, keyframes=keyframes, num_inference_steps=None) for _ in range(2))
    api.storage.artifacts.delete_under(upload_folder(damaged["id"]))
    finish(api)
    assert [job.id for job in deliver(api)] == [damaged["id"]] and api.claim().id == healthy["id"]


def test_a_full_disk_does_not_refuse_the_deletion_of_an_awaited_video(api, monkeypatch):
    source = made(api, **WIDE)
    after(api, source)
    finish(api)
    monkeypatch.setattr(ArtifactStore, "put", Mock(side_effect=StorageFullError("the disk is full")))
    assert api.client().delete(f"/v1/videos/{source['id']}").status_code == 200


def test_a_file_that_turns_out_unusable_fails_only_its_job(api):
    broken, good = made(api, **WIDE), made(api, **WIDE)
    videos = [made(api, reference_video=source["id"], num_inference_steps=None) for source in (broken, good)]
    finish(api, b"no mp4")
    finish(api)
    deliver(api)
    assert shown(api, videos[0])["error"]["code"] == "invalid_media" and api.claim().id == videos[1]["id"]


@pytest.mark.parametrize(
    ("source", "field", "suffix", "message"),
    [
        ({}, "input_reference", "", "needs an image ... /last_frame"),
        ({}, "reference_video", "/last_frame", "needs a video ... alone"),
        ({}, "input_reference", "/first_frame", "followed by /last_frame"),
        ({"num_frames": 1}, "reference_video", "", "is a still"),
        ({"output_format": "npy"}, "reference_video", "", "npy file"),
        ({"mute": True}, "sound", "", "will have no audio"),
    ],
)
def test_a_video_that_does_not_suit_its_field_is_refused_at_once(api, source, field, suffix, message):
    answer = api.client().post("/v1/videos", json={"prompt": "a box", field: {"file_id": made(api, **source)["id"] + suffix}})
    error = answer.json()["error"]
    assert (answer.status_code, error["param"]) == (400, f"{field}.file_id") and mentions(error["message"], message)


@pytest.mark.parametrize("is_completed", [False, True])
def test_another_tenants_video_is_like_none(make_api, is_completed):
    api = make_api(keys=True)
    theirs = api.client(api.key("ada")).post("/v1/videos", json=SMALL).json()["id"]
    if is_completed:
        finish(api)
    client = api.client(api.key("eve"))
    answers = [client.post("/v1/videos", json={**SMALL, "input_reference": f"{each}/last_frame"}) for each in (theirs, NOBODY)]
    assert [answer.status_code for answer in answers] == [404, 404]
    assert answers[0].json()["detail"].replace(theirs, NOBODY) == answers[1].json()["detail"]


def test_an_upload_cannot_pose_as_a_placeholder(api):
    forged = f"made by {made(api)['id']} as last_frame".encode()
    answer = api.client().post("/v1/videos", data={"prompt": "a box"}, files={"input_reference": forged})
    assert answer.json()["error"]["code"] == "invalid_media"


def test_the_clients_send_an_id_as_a_file_id():
    settings = VideoSettings(image=f"{NOBODY}/last_frame", reference_videos=[NOBODY, b"clip"])
    assert settings.body("a box")["input_reference"] == {"file_id": f"{NOBODY}/last_frame"}
    request = ask_for("a box", settings)
    assert request.settings["input_reference"]["file_id"] == f"{NOBODY}/last_frame"
    assert [dict(each) for each in request.settings["reference_videos"]] == [{"file_id": NOBODY}, {"file": "reference_videos.1"}]
    assert dict(request.files) == {"reference_videos.1": b"clip"}
