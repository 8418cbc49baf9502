"""Media that requests name by `file_id`, uploads that break off or are too many, and files in a bucket."""

import asyncio
import io
import threading
from contextlib import ExitStack

import openai
import pytest

from deployments.service import batches as batch_service
from deployments.service.auth import WRITE
from deployments.service.batches import MAX_UPLOADS
from deployments.service.parsing import stored_media
from tests.support.bodies import image_url, picture
from tests.support.deployments.batches.fixtures import SMALL, line, until

pytestmark = pytest.mark.filterwarnings("ignore:The Sora API:DeprecationWarning")


@pytest.mark.parametrize("store", ["folder", pytest.param("bucket", marks=pytest.mark.slow)])
def test_a_stored_image_gives_the_same_request_as_a_sent_one(make_world, store, request):
    world = make_world(**({"artifacts": request.getfixturevalue("s3")} if store == "bucket" else {}))
    file = world.openai.files.create(file=("first.png", picture()), purpose="vision")
    assert (file.purpose, file.bytes, world.openai.files.content(file.id).read()) == ("vision", len(picture()), picture())
    stored, sent = {"file_id": file.id}, image_url(picture())
    world.openai.videos.create(prompt="a red ball", extra_body={**SMALL, "seed": 1, "input_reference": stored})
    world.start_dispatcher()
    media = {"stored": stored, "gone": {"file_id": "file-gone"}, "sent": sent}
    _, made, (error,) = world.ended(world.send([line(name, input_reference=medium, seed=1) for name, medium in media.items()]))
    assert [each["custom_id"] for each in made] == ["stored", "sent"]
    assert (error["error"]["code"], error["error"]["param"]) == ("not_found", "input_reference.file_id")
    alone, *of_batch = (job.record for job in world.videos())
    assert alone["image"] and of_batch == [alone] * 2


def test_a_stored_file_serves_only_its_tenant_and_within_the_limits(make_world, monkeypatch):
    def plan(client, **fields):
        return client.post("/plans", body={"prompt": "a red ball", **fields}, cast_to=object)

    world = make_world(keys=True)
    ada, eve = (world.client_of(world.api.key(name)) for name in ("ada", "eve"))
    stored = {"file_id": ada.files.create(file=picture(), purpose="user_data").id}
    two = {"keyframes": [{**stored, "frame": 0}, {**stored, "frame": 8}]}
    assert plan(ada, **two)["steps"]
    with pytest.raises(openai.NotFoundError):
        plan(eve, **two)
    for module in (stored_media, batch_service):
        monkeypatch.setattr(module, "MAX_BYTES", len(picture()))
    refusals = {
        "keyframes.1.file_id: the files of a request must have at most": lambda: plan(ada, **two),
        "both file_id and image_url": lambda: plan(ada, input_reference=stored | image_url(picture())),
        "must be the id": lambda: plan(ada, input_reference={"file_id": [7]}),
        "must be a medium of 1 to": lambda: ada.files.create(file=picture() * 2, purpose="vision"),
        "has the purpose user_data": lambda: ada.batches.create(
            input_file_id=stored["file_id"], endpoint="/v1/videos", completion_window="24h"
        ),
    }
    for message, ask in refusals.items():
        with pytest.raises(openai.BadRequestError, match=message):
            ask()


def test_a_client_that_leaves_stores_nothing_outside_its_limits(world):
    class Slow(io.BytesIO):
        def read(self, size=-1):
            begun.set()
            left.wait(60)
            return super().read(size)

    async def leave():
        caller = await world.api.service.authenticate(None, scope=WRITE)
        upload = asyncio.create_task(world.api.service.batches.create_file(Slow(b"{}"), {"purpose": "batch"}, filename="", caller=caller))
        await asyncio.to_thread(begun.wait, 60)
        upload.cancel()
        left.set()
        await asyncio.wait([upload])

    begun, left = threading.Event(), threading.Event()
    world.run(leave())
    assert until(lambda: world.storage.artifacts.keys_under("files")) == [f"files/{file.id}" for file in world.openai.files.list()]


def test_a_tenant_has_only_so_many_uploads_at_a_time(world):
    caller = world.run(world.api.service.authenticate(None, scope=WRITE))
    with ExitStack() as uploads:
        for _ in range(MAX_UPLOADS):
            uploads.enter_context(world.api.service.batches.reserve_upload(caller))
        with pytest.raises(openai.RateLimitError, match="are being uploaded"):
            world.send([line("a")])
    assert world.send([line("a")]).status == "in_progress"
