"""Remixes, extensions and edits of finished videos."""

from typing import Any

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.pipelines.request.storage import load_request
from aiprod_components.plan import cost_of
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FILES, Api
from tests.support.bodies import footage
from tests.support.deployments.api.asking import made
from tests.support.wording import mentions


def test_a_retried_remix_is_answered_though_its_source_is_gone(api: Api) -> None:
    client, source = api.client(), made(api)
    api.finish(api.claim())

    def remix() -> Any:
        return client.post(f"/v1/videos/{source['id']}/remix", json={"prompt": "a blue ball"}, headers={"idempotency-key": "r"})

    first = remix()
    assert client.delete(f"/v1/videos/{source['id']}").status_code == 200
    again = remix()
    assert (again.status_code, again.json()["id"], again.headers["idempotent-replayed"]) == (200, first.json()["id"], "true")


def test_what_was_made_by_a_family_that_is_gone_is_told_as_such(api: Api) -> None:
    client, source = api.client(), made(api)
    job = api.claim()
    api.finish(job)
    api.service._reader = RequestReader({})
    for path, body in (
        (f"/v1/videos/{source['id']}/remix", {"prompt": "a blue ball"}),
        ("/v1/videos/extensions", {"prompt": "a blue ball", "seconds": 1, "video": {"id": source["id"]}}),
    ):
        answer = client.post(path, json=body)
        assert (answer.status_code, answer.json()["error"]["param"]) == (404, "video"), answer.text


def test_an_extension_is_as_near_to_its_seconds_as_it_can_be(api: Api) -> None:
    client, source = api.client(), made(api, size="96x96", num_frames=33)
    api.finish(api.claim())

    def extend(seconds: float, **fields: Any) -> Any:
        body = {"prompt": "a red ball", "seconds": seconds, "video": {"id": source["id"]}, **fields}
        return client.post("/v1/videos/extensions", json=body).json()

    assert [extend(seconds)["num_frames"] for seconds in (1, 1.2, 0.1)] == [33 + 16, 33 + 20, 33 + 4]
    refused = extend(60)["error"]
    assert refused["param"] == "seconds" and mentions(refused["message"], "at most 13 ... got 60")
    assert extend(13)["num_frames"] == 241
    assert extend(1)["warnings"] == []
    (warning,) = extend(0.1)["warnings"]
    assert mentions(warning, "seconds: 0.1 became 0.25")
    assert extend(1, strict=True)["num_frames"] == 33 + 16
    assert mentions(extend(0.1, strict=True)["error"]["message"], "seconds ... got 0.1 ... nearest is 0.25")


def test_a_video_and_its_extensions_cost_as_much_as_the_whole_video(api: Api) -> None:
    video = made(api, num_frames=17)
    jobs = [api.claim()]
    for _ in range(2):
        api.finish(jobs[-1])
        body = {"prompt": "a blue ball", "seconds": 1, "video": {"id": video["id"]}}
        video = api.client().post("/v1/videos/extensions", json=body).json()
        jobs.append(api.claim())
    family = make_family("miniature")
    whole = cost_of(load_request(jobs[-1].record, media=str.encode, family=family).plan(family))
    assert video["num_frames"] == 49 and min(job.cost for job in jobs) > whole / 5
    assert sum(job.cost for job in jobs) == pytest.approx(whole)


def test_a_source_that_cannot_be_used_is_refused_with_the_way_out(api: Api) -> None:
    def refusal(video: dict[str, Any], param: str, **fields: Any) -> str:
        body = {"prompt": "a red ball", "seconds": 1, "video": {"id": video["id"]}, **fields}
        error = api.client().post("/v1/videos/extensions", json=body).json()["error"]
        assert error["param"] == param
        return error["message"]

    still, longest, waiting = made(api, num_frames=1), made(api, num_frames=241), made(api)
    for _ in range(2):
        api.finish(api.claim())
    api.client().post(f"/v1/videos/{waiting['id']}/cancel")
    for message in (refusal(waiting, "video"), api.client().get(f"/v1/videos/{waiting['id']}/content").json()["detail"]):
        assert mentions(message, f"{waiting['id']} is cancelled ... make it again")
    assert mentions(refusal(still, "video"), "video: ... only 1 ... 9 frames or more")
    assert mentions(refusal(longest, "seconds"), "seconds: ... 241 frames ... none can be added")
    assert refusal(still, "prompt", prompt="x" * 501).startswith("prompt must be at most 500 bytes")


def test_an_edit_takes_width_and_height_instead_of_its_source_s(api: Api) -> None:
    client, source = api.client(), made(api, num_frames=17, size="64x64")
    api.finish(api.claim(), {**FILES, "video": ("video/mp4", footage(96, 96, num_frames=17))})
    body = {"prompt": "a blue ball", "width": 128, "height": 128, "video": {"id": source["id"]}, "fps": None}
    assert client.post("/v1/videos/edits", json=body).json()["size"] == "128x128"


def test_a_video_of_twice_the_frame_rate_has_the_length_of_its_file_and_an_edit_that_of_its_request(api: Api) -> None:
    video = made(api, num_frames=241, fps=16, double_frame_rate=True)
    assert (video["num_frames"], video["fps"], video["seconds"]) == (481, 32.0, "15.0312")
    api.finish(api.claim(), {**FILES, "video": ("video/mp4", footage(96, 96, num_frames=481))})
    edit = api.client().post("/v1/videos/edits", json={"prompt": "a blue ball", "video": {"id": video["id"]}}).json()
    assert (edit["num_frames"], edit["fps"]) == (241, 16)


def test_an_edit_of_a_span_of_ones_own_video_is_a_retake_of_its_size_and_length(api: Api) -> None:
    source = made(api, num_frames=33, size="64x64")
    api.finish(api.claim(), {**FILES, "video": ("video/mp4", footage(64, 64, num_frames=33))})
    body = {"prompt": "a blue cube", "video": {"id": source["id"]}, "from_seconds": 0.8, "to_seconds": 1.2}
    retake = api.client().post("/v1/videos/edits", json=body).json()
    assert (retake["pipeline"], retake["remixed_from_video_id"]) == ("retake", source["id"])
    assert (retake["size"], retake["seconds"]) == (source["size"], source["seconds"])


def test_an_extension_can_be_remixed(api: Api) -> None:
    client, source = api.client(), made(api, size="96x96", num_frames=33)
    api.finish(api.claim())
    longer = client.post("/v1/videos/extensions", json={"prompt": "a cube", "seconds": 1, "video": {"id": source["id"]}}).json()
    api.finish(api.claim())
    remix = client.post(f"/v1/videos/{longer['id']}/remix", json={"prompt": "a star"}).json()
    assert (remix["prompt"], remix["num_frames"]) == ("a star", longer["num_frames"])


def test_a_remix_drops_blank_fields_of_a_form_and_refuses_a_file(api: Api) -> None:
    client, source = api.client(), made(api)
    api.finish(api.claim())
    route, form = f"/v1/videos/{source['id']}/remix", {"prompt": "a star", "priority": "", "unknown": ""}
    assert client.post(route, data=form).status_code == 200
    refused = client.post(route, data=form, files={"input_reference": ("a.mp4", b"bytes")})
    assert (refused.status_code, refused.json()["error"]["param"]) == (400, "input_reference")
