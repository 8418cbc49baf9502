"""Files and batches with the unmodified `openai` client, whose types say what the answers must be."""

import base64

import openai
import pytest
from openai.types import Batch, FileObject, Video

from deployments.api.http import batch_routes
from tests.support.bodies import picture
from tests.support.deployments.batches.fixtures import line, on_both_databases, until

pytestmark = pytest.mark.filterwarnings("ignore:The Sora API:DeprecationWarning")


def strictly(kind, answer):
    """The client builds its objects without checking them."""
    return kind.model_validate(answer.to_dict(), strict=True)


@on_both_databases
def test_each_bad_line_fails_alone_with_its_id_and_the_others_are_made(world):
    image = {"image_url": f"data:image/png;base64,{base64.b64encode(picture()).decode()}"}
    lines = [
        line("ball", seed=7, seconds="4", num_frames=None, fps=2),
        line("size", size="huge"),
        '{"custom_id": "torn", "body": {"prompt": ',
        line("ball", "a second ball"),
        line("model", model="sora-2"),
        line("route").replace("/v1/videos", "/v1/embeddings"),
        line("job", "fail at once"),
        line(None),
        line("hook", webhook_url="http://127.0.0.1:1/"),
        line("=picture", input_reference=image),
    ]
    world.start_dispatcher()
    batch, made, errors = world.ended(
        world.send(lines, metadata={"shot": "7"}, output_expires_after={"anchor": "created_at", "seconds": 3600})
    )
    assert strictly(Batch, batch).request_counts.to_dict() == {"total": 10, "completed": 2, "failed": 8}
    assert (batch.status, batch.metadata, batch.expires_at - batch.created_at) == ("completed", {"shot": "7"}, 86_400)
    assert [(each["line"], each["custom_id"], each["error"]["code"], each["error"].get("param")) for each in errors] == [
        (2, "size", "invalid_request", "size"),
        (3, "torn", "invalid_request", None),
        (4, "ball", "invalid_request", "custom_id"),
        (5, "model", "model_not_found", "model"),
        (6, "route", "invalid_request", "url"),
        (7, "job", "not_finite", None),
        (8, None, "invalid_request", "custom_id"),
        (9, "hook", "invalid_request", "webhook_url"),
    ]
    assert (errors[0]["response"]["status_code"], errors[0]["response"]["body"]) == (400, {"error": errors[0]["error"]})
    assert [(each["custom_id"], each["response"]["status_code"], each["error"]) for each in made] == [
        ("ball", 200, None),
        ("=picture", 200, None),
    ]
    video = Video.construct(**made[0]["response"]["body"])
    assert (video.status, video.seed, video.expires_at - batch.expires_at) == ("completed", 7, 86_400)
    assert world.openai.videos.download_content(video.id).read() == b"video"
    output = strictly(FileObject, world.openai.files.retrieve(batch.output_file_id))
    assert (output.purpose, output.expires_at - output.created_at) == ("batch_output", 3600)
    assert output.bytes == len(world.openai.files.content(output.id).read())


@on_both_databases
def test_files_and_batches_are_listed_page_by_page_and_files_are_deleted(world):
    client, content = world.openai, f"{line('a')}\n".encode()
    kept = {"anchor": "created_at", "seconds": 7200}
    files = [client.files.create(file=(f"{number}é.jsonl", content), purpose="batch", expires_after=kept) for number in range(3)]
    first = strictly(FileObject, client.files.wait_for_processing(files[0].id))
    assert (first.filename, first.bytes, first.expires_at - first.created_at) == ("0é.jsonl", len(content), 7200)
    assert client.files.content(first.id).read() == content
    assert list(client.files.list(limit=2, order="asc")) == files and list(client.files.list(purpose="batch_output")) == []
    batches = [client.batches.create(input_file_id=first.id, endpoint="/v1/videos", completion_window="24h") for _ in range(3)]
    assert list(client.batches.list(limit=2)) == batches[::-1]
    with pytest.raises(openai.ConflictError, match="has not ended"):
        client.files.delete(first.id)
    assert client.files.delete(files[1].id).deleted and list(client.files.list()) == [files[2], files[0]]
    assert len(world.storage.artifacts.keys_under("files")) == 2


@on_both_databases
def test_a_cancelled_batch_keeps_its_videos_and_names_every_other_line(world):
    world.start_dispatcher()
    batch = world.send([line("done"), *(line(f"wait {number}", f"wait {number}") for number in range(30))])
    until(lambda: world.openai.batches.retrieve(batch.id).request_counts.completed and world.held)
    assert strictly(Batch, world.openai.batches.cancel(batch.id)).status == "cancelling"
    batch, made, errors = world.ended(batch)
    assert (strictly(Batch, batch).status, batch.request_counts.failed, [each["custom_id"] for each in made]) == ("cancelled", 30, ["done"])
    assert [(each["custom_id"], each["response"], each["error"]["code"]) for each in errors] == [
        (f"wait {number}", None, "batch_cancelled") for number in range(30)
    ]
    assert world.storage.jobs.counts() == {"queued": 0, "in_progress": 0}
    assert world.openai.batches.cancel(batch.id) == batch


def test_a_tenant_sees_only_its_own(make_world):
    world = make_world(keys=True)
    ada, eve = (world.client_of(world.api.key(name)) for name in ("ada", "eve"))
    batch = world.send([line("a")], ada)
    file = batch.input_file_id
    for ask in (
        *(lambda call=call: call(file) for call in (eve.files.retrieve, eve.files.content, eve.files.delete)),
        *(lambda call=call: call(batch.id) for call in (eve.batches.retrieve, eve.batches.cancel)),
        lambda: eve.get(f"/batches/{batch.id}/results", cast_to=object),
        lambda: eve.batches.list(after=batch.id),
        lambda: eve.batches.create(input_file_id=file, endpoint="/v1/videos", completion_window="24h"),
    ):
        with pytest.raises(openai.NotFoundError):
            ask()
    assert (list(eve.files.list()), list(eve.batches.list()), list(ada.batches.list())) == ([], [], [batch])
    with pytest.raises(openai.PermissionDeniedError):
        world.client_of(world.api.key("ada", "read")).batches.cancel(batch.id)


def test_what_is_beyond_a_limit_is_refused_with_the_way_out(make_world, monkeypatch):
    world = make_world(queue={"max_batches": 1, "max_file_bytes": 200_000})
    refusals = {
        "more than 50000 requests; split it": lambda: world.send(["{}"] * 50_001),
        "has no requests": lambda: world.send(["", " "]),
        "completion_window.*24h": lambda: world.send([line("a")], completion_window="1d"),
        "endpoint.*/v1/videos": lambda: world.send([line("a")], endpoint="/v1/responses"),
        "purpose.*batch": lambda: world.openai.files.create(file=b"{}", purpose="fine-tune"),
    }
    for message, ask in refusals.items():
        with pytest.raises(openai.BadRequestError, match=message):
            ask()
    assert world.send(["{}"] * 50_000).request_counts.total == 50_000
    with pytest.raises(openai.RateLimitError, match="1 of your batches have not ended"):
        world.send([line("a")])
    with pytest.raises(openai.RateLimitError, match="200000 bytes; delete some"):
        world.send(["{}"] * 50_000)
    monkeypatch.setattr(batch_routes, "MAX_FILE_BYTES", 10)
    with pytest.raises(openai.APIStatusError, match="at most 10 bytes"):
        world.send(["{}"] * 5000)
    assert len(world.storage.artifacts.keys_under("files")) == len(list(world.openai.files.list()))


def test_results_beyond_the_limit_of_files_are_kept_but_allow_no_further_batch(make_world):
    world = make_world(queue={"max_file_bytes": 1000})
    world.start_dispatcher()
    batch, _, errors = world.ended(world.send(["{}"] * 5))
    again = {"input_file_id": batch.input_file_id, "endpoint": "/v1/videos", "completion_window": "24h"}
    with pytest.raises(openai.RateLimitError, match="1000 bytes; delete some"):
        world.openai.batches.create(**again)
    world.openai.files.delete(batch.error_file_id)
    assert len(errors) == world.openai.batches.create(**again).request_counts.total == 5


def test_an_idempotency_key_gives_one_batch(world):
    key = {"extra_headers": {"idempotency-key": "one"}}
    batch = world.send([line("a")], **key)
    assert world.openai.batches.create(input_file_id=batch.input_file_id, endpoint="/v1/videos", completion_window="24h", **key) == batch
    with pytest.raises(openai.UnprocessableEntityError):
        world.send([line("b")], **key)
