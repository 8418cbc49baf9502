"""OpenRouter's fields and answers, as its SDK and its provider for Vercel's AI SDK have them."""

import math
import random

import pytest

from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.request.nearest_sizes import Sizes
from deployments.jobs.records import Claim
from deployments.service.parsing.body import Body
from deployments.service.parsing.body_threads import has_media
from deployments.service.parsing.other_clients import translate
from deployments.service.parsing.shapes import split_shape
from testbed.servers.api import VIDEO
from tests.support.bodies import picture
from tests.support.deployments.api.asking import SMALL, asked, data_url

VIDEOS = "/v1/openrouter/videos"
URL = data_url(picture())
PICTURE = {"type": "image_url", "image_url": {"url": URL}}
FIRST = {**PICTURE, "frame_type": "first_frame"}
LAST = {**PICTURE, "frame_type": "last_frame"}
SIDES = range(16, 2049, 16)
SIZES = Sizes(SIDES, SIDES, 1920 * 1088)


def size_for(**fields):
    shape, _ = split_shape(Body(fields))
    return shape.nearest_size(SIZES, default=(1280, 720))


@pytest.mark.parametrize(
    ("fields", "size"),
    [
        ({"resolution": "720p", "aspect_ratio": "9:16"}, (720, 1280)),
        ({"resolution": "480P", "aspect_ratio": "4:3"}, (640, 480)),
        ({"resolution": "1080p"}, (1920, 1088)),
        ({"resolution": "1K", "aspect_ratio": "1:1"}, (1024, 1024)),
        ({"aspect_ratio": "1:1", "resolution": "auto"}, (960, 960)),
    ],
    ids=str,
)
def test_a_ratio_and_a_resolution_give_the_usual_size(fields, size):
    assert size_for(**fields) == size


def test_any_shape_gives_a_size_that_the_model_can_make():
    chance = random.Random(2)
    for _ in range(30):
        ratio = f"{chance.choice([1, 2.39, 16, 99999])}:{chance.choice([0.001, 1, 9, 21])}"
        width, height = size_for(aspect_ratio=ratio, resolution=chance.choice(["auto", "10p", "720p", "4K"]))
        assert width in SIDES and height in SIDES and width * height <= SIZES.max_pixels


def test_a_shape_that_the_model_cannot_make_gets_a_warning():
    exact, large = asked(aspect_ratio="4:3", resolution="96p"), asked(aspect_ratio="16:9", resolution="4K")
    assert (exact.request.width, exact.request.height, exact.warnings) == (128, 96, ())
    assert math.isclose(large.request.width / large.request.height, 16 / 9, rel_tol=0.06)
    assert any(warning.startswith("resolution: 4K became") for warning in large.warnings)


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ({"size": "96x64", "aspect_ratio": "3:2"}, {"size": "96x64"}),
        ({"frame_images": [FIRST]}, {"input_reference": URL}),
        ({"input_references": [PICTURE]}, {"input_reference": URL}),
        (
            {"frame_images": [LAST, FIRST], "duration": 1},
            {"input_reference": URL, "keyframes": [{"frame": 16, "image_url": URL}], "num_frames": 17},
        ),
        ({"generate_audio": True, "provider": {"order": ["a"]}, "session_id": "7"}, {}),
    ],
    ids="-".join,
)
def test_their_fields_mean_ours(theirs, ours):
    assert asked(seed=7, **theirs).plan == asked(seed=7, **ours).plan


def test_references_go_to_the_field_of_their_type():
    clip = {"type": "video_url", "video_url": {"url": URL}}
    audio = {"type": "audio_url", "audio_url": {"url": URL}}
    body = translate(Body({"input_references": [PICTURE, clip, audio]}))
    assert body.fields == {"reference_images": [PICTURE], "reference_video": clip, "sound": audio}
    assert has_media(Body({"frame_images": [FIRST]}))


@pytest.mark.parametrize(
    "fields",
    [
        {"aspect_ratio": "wide"},
        {"aspect_ratio": "16:0"},
        {"aspect_ratio": "16:9", "size": "64x64"},
        {"aspect_ratio": "16:9", "pipeline": "text_to_audio"},
        {"resolution": "1280x720"},
        {"resolution": "4K", "strict": True},
        {"frame_images": [PICTURE]},
        {"frame_images": [FIRST, FIRST]},
        {"frame_images": [{**FIRST, "image_url": {"url": ""}}]},
        {"frame_images": [FIRST], "input_reference": URL},
        {"previous_job_id": "video_1"},
    ],
    ids="-".join,
)
def test_what_cannot_be_done_is_refused_by_their_name(fields):
    with pytest.raises(InvalidRequestError) as refused:
        asked(**fields)
    assert refused.value.field == next(iter(fields))


def test_a_job_is_submitted_polled_and_downloaded(make_api):
    api = make_api(keys=True)
    client = api.client(api.key("a"))
    answer = client.post(VIDEOS, json=SMALL)
    job = answer.json()
    assert (answer.status_code, job["status"]) == (202, "pending")
    assert job.keys().isdisjoint({"error", "unsigned_urls"})
    api.finish(api.claim())
    (url,) = client.get(job["polling_url"]).json()["unsigned_urls"]
    assert api.client().get(url).content == client.get(url).content == VIDEO
    assert client.get(f"{job['polling_url']}/content?index=0").content == VIDEO


def test_a_failure_is_a_text(api):
    job = api.client().post(VIDEOS, json=SMALL).json()
    api.storage.jobs.fail(Claim.of(api.claim()), {"code": "internal", "message": "it broke"}, [])
    polled = api.client().get(job["polling_url"]).json()
    assert (polled["status"], polled["error"]) == ("failed", "it broke")


def test_a_reference_is_not_taken_for_the_first_frame(api):
    answer = api.client().post(VIDEOS, json={**SMALL, "input_references": [PICTURE]})
    assert (answer.status_code, answer.json()["error"]["param"]) == (400, "input_references")
