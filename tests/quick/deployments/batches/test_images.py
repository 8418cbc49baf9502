"""Batches for /v1/images/generations, with OpenAI's client."""

import base64
import json

from openai.types import ImagesResponse

from aiprod_client import Client
from deployments.batches import results
from tests.support.deployments.batches.fixtures import line, on_both_databases

IMAGES = "/v1/images/generations"


def image_line(custom_id, **fields):
    body = {"prompt": "a red ball", "size": "1024x1024", **fields}
    return json.dumps({"custom_id": custom_id, "method": "POST", "url": IMAGES, "body": body})


@on_both_databases
def test_the_output_file_has_the_images_while_it_has_room(world, monkeypatch):
    monkeypatch.setattr(results, "MAX_INLINE_BYTES", 1)
    world.start_dispatcher()
    bad = [image_line("two", n=2), image_line("link", response_format="url"), line("video")]
    batch, made, failed = world.ended(world.send([image_line("a"), image_line("b"), *bad], endpoint=IMAGES))
    assert batch.endpoint == IMAGES
    assert [each["error"]["param"] for each in failed] == ["n", "response_format", "url"]
    first, second = (ImagesResponse.construct(**each["response"]["body"]) for each in made)
    assert second.data[0].b64_json is None and second.data[0].id in second.warnings[-1]
    with Client(world.server.url) as client:
        job = next(result.video for result in list(client.follow_batch(batch.id)))
        assert base64.b64decode(first.data[0].b64_json) == client.download(job).data
    assert (job.size, job.num_frames) == ("256x256", 1)


def test_an_image_made_before_moderation_was_on_stays_out_of_the_file(world, monkeypatch):
    close = results.close

    def close_with_moderation(batch, storage, _):
        close(batch, storage, must_be_checked=True)

    monkeypatch.setattr(results, "close", close_with_moderation)
    world.start_dispatcher()
    _, (made,), _ = world.ended(world.send([image_line("a")], endpoint=IMAGES))
    answer = ImagesResponse.construct(**made["response"]["body"])
    assert answer.data[0].b64_json is None
    assert answer.data[0].id in answer.warnings[-1]
