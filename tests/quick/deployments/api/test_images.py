"""`/v1/images/generations`, asked by the unmodified `openai` client. test_openai_client.py has it make real images."""

import base64

import httpx2
import openai
import pytest

from aiprod_components.architectures import make_family
from deployments.service.idempotency import hash_request
from deployments.service.parsing.body import Body
from deployments.service.parsing.image_requests import read_images
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import make_api
from tests.support import served


def drawn(request):
    return {"video": (f"image/{request.output_format}", f"{request.seed} {request.num_frames} {request.output_format}".encode())}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    remote = make_family("far", url="http://127.0.0.1:1/v1", engine="sglang")
    api = make_api(tmp_path_factory.mktemp("data"), RequestReader({"miniature": served.FAMILY, "far": remote}))
    with served.serving(api, draw=drawn) as server:
        yield server


@pytest.fixture
def images(server):
    with openai.OpenAI(base_url=f"{server.url}/v1", api_key="none needed", max_retries=0) as client:
        yield client.images


def test_each_image_is_a_still_with_the_next_seed(images):
    made = images.generate(prompt="a red ball", n=3, size="96x64", output_format="webp", user="me", extra_body={"seed": 7})
    assert [base64.b64decode(image.b64_json) for image in made.data] == [b"7 1 webp", b"8 1 webp", b"9 1 webp"]
    assert (made.size, made.output_format, [image.seed for image in made.data]) == ("96x64", "webp", [7, 8, 9])


def test_without_a_seed_they_differ_and_a_url_leads_to_each(images):
    made = images.generate(prompt="a red ball", n=2, size="auto", quality="auto", response_format="url")
    first, second = (httpx2.get(image.url, trust_env=False) for image in made.data)
    assert first.content != second.content and first.headers["content-type"] == "image/png"


def test_the_defaults_of_sglang_and_openai_change_nothing(images, server):
    usual = {"quality": "high", "style": "vivid", "moderation": "low", "output_compression": 100}
    more = {"num_outputs_per_prompt": 2, "seed": [7], "width": 96, "height": 64}
    made = images.generate(prompt="a red ball", output_format="jpg", extra_body=more, **usual)
    assert (made.size, [image.seed for image in made.data]) == ("96x64", [7, 8])
    file = httpx2.get(f"{server.url}/v1/images/{made.id}/content", trust_env=False)
    assert file.content == b"7 1 jpeg"


def test_a_repeated_request_with_its_key_makes_no_more(images):
    first, again = (images.generate(prompt="a red ball", n=2, extra_headers={"idempotency-key": "k" * 255}) for _ in range(2))
    assert first == again and len({image.id for image in first.data}) == 2


@pytest.mark.parametrize("size", [{"size": "96x64"}, {"width": 96, "height": 64}])
def test_a_request_has_the_hash_that_earlier_releases_stored(size):
    fields = {"prompt": "a red ball", "seed": 7, **size}
    _, (body,) = read_images(Body({**fields, "user": "me", "quality": "auto"}, is_json=True))
    released = Body({**fields, "output_format": "png", "num_frames": 1})
    assert hash_request("create", body) == hash_request("create", released)


def test_a_form_is_read_like_json(server):
    form = {"prompt": "a red ball", "n": "2", "seed": "4", "guidance_scale": "2"}
    # Not by a TestClient: the server's watcher cannot wake a second event loop.
    answer = httpx2.post(f"{server.url}/v1/images/generations", data=form, trust_env=False, timeout=None)
    assert [image["seed"] for image in answer.json()["data"]] == [4, 5]


@pytest.mark.parametrize(
    ("fields", "param"),
    [
        ({"n": 11}, "n"),
        ({"n": 0}, "n"),
        ({"size": "2048x2048"}, "size"),
        ({"stream": True}, "stream"),
        ({"style": "natural"}, "style"),
        ({"background": "transparent"}, "background"),
        ({"output_format": "gif"}, "output_format"),
        ({"model": "dall-e-3"}, "model"),
        ({"model": "far"}, "model"),
        ({"model": "miniature/text_to_audio"}, "model"),
        ({"extra_body": {"seconds": 2}}, "seconds"),
    ],
    ids=str,
)
def test_what_cannot_be_made_is_refused_by_name(images, fields, param):
    with pytest.raises((openai.BadRequestError, openai.NotFoundError)) as refused:
        images.generate(prompt="a red ball", **fields)
    assert refused.value.param == param


def test_an_image_that_fails_fails_the_request(images):
    with pytest.raises(openai.InternalServerError, match="the worker was lost"):
        images.generate(prompt="fail to draw", n=2)


def test_when_the_queue_has_no_room_for_all_none_is_made(make_api):
    api = make_api(queue={"max_queued": 2})
    assert api.client().post("/v1/images/generations", json={"prompt": "a red ball", "n": 3}).status_code == 429
    assert [video["status"] for video in api.client().get("/v1/videos").json()["data"]] == ["cancelled"] * 2
