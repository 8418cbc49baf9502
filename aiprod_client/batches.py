"""Define the batch calls of `Client` and `AsyncClient`. A batch is a set of videos that the server makes when it is otherwise idle."""

import json
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any
from uuid import uuid4

from aiprod_client import downloads, payloads
from aiprod_client.connection import Connection, Request
from aiprod_client.errors import AiprodClientError
from aiprod_client.media import Media, MediaFile
from aiprod_client.responses import read_record, video_of
from aiprod_client.routes import VIDEOS, id_of
from aiprod_client.video import JobError, VideoJob

MAX_LINES = 50_000  # the server's limit on the requests of one batch
MAX_BATCH_BYTES = 200_000_000  # the server's limit on the size of a batch's file
FINAL_STATUSES = ("completed", "expired", "failed", "cancelled")  # a batch with one of these statuses has ended
POLL_SECONDS = 1.0  # the interval between two checks of a batch's progress


@dataclass(frozen=True)
class Batch:
    """A batch of `total` requests. A request is also called a line, because it is one line of the batch's file.

    `completed` and `failed` count the requests that have succeeded and failed. `record` is the server's whole response.
    """

    id: str
    status: str
    total: int
    completed: int
    failed: int
    record: Mapping[str, Any] = field(repr=False)

    @property
    def is_final(self) -> bool:
        """Whether the batch has ended."""
        return self.status in FINAL_STATUSES


@dataclass(frozen=True)
class BatchResult:
    """The result of one request of a batch: a complete `video`, or an `error`. `custom_id` is the id that you gave the request."""

    custom_id: str | None
    video: VideoJob | None
    error: JobError | None


class BatchCalls:
    """Implements the calls for files and batches."""

    _connection: Connection

    async def upload_requests(self, requests: Iterable[tuple[str, Mapping[str, Any]]], *, expires_after: int | None = None) -> str:
        """Upload the requests of a batch, and return the id of their file.

        Args:
          requests: At most 50,000 pairs (id, body). You choose the id, and `VideoSettings.body(prompt)` returns the body.
          expires_after: Seconds after which the server deletes the file, from an hour to 30 days. By default the server decides.
        """
        content = bytearray()
        for count, (custom_id, body) in enumerate(requests, 1):
            content += json.dumps({"custom_id": custom_id, "method": "POST", "url": VIDEOS, "body": dict(body)}).encode() + b"\n"
            if count > MAX_LINES or len(content) > MAX_BATCH_BYTES:
                message = f"a batch has at most {MAX_LINES} requests and {MAX_BATCH_BYTES} bytes; split it before request {count}"
                raise AiprodClientError(message, code="invalid_request", param="requests")
        file = MediaFile(bytes(content), len(content), "requests")
        return await self._upload(file, name="requests.jsonl", purpose="batch", expires_after=expires_after)

    async def upload_media(self, media: Media, *, expires_after: int | None = None) -> str:
        """Upload an image, a video or an audio file once for many requests, and return the id of its file.

        Args:
          media: The file's bytes or its path. Requests name it as in `{"input_reference": {"file_id": ID}}`.
          expires_after: Seconds after which the server deletes the file, from an hour to 30 days. By default the server decides.
        """
        return await self._upload(MediaFile.checked(media, name="media"), name="medium", purpose="user_data", expires_after=expires_after)

    async def _upload(self, file: MediaFile, *, name: str, purpose: str, expires_after: int | None) -> str:
        fields = {"purpose": purpose}
        if expires_after is not None:
            fields |= {"expires_after[anchor]": "created_at", "expires_after[seconds]": str(expires_after)}
        request = Request("POST", "/v1/files", content=payloads.encode_form(fields, {"file": file}, filename=name))
        return (await self._record(request))["id"]

    async def delete_file(self, file_id: str) -> None:
        """Delete a file of requests, of results, or a medium."""
        await self._connection.send(Request("DELETE", f"/v1/files/{id_of(file_id)}"))

    async def create_batch(self, file_id: str, *, hours: int = 24, idempotency_key: str | None = None) -> Batch:
        """Create a batch. Returns at once; `follow_batch` gives its results.

        Args:
          file_id: What `upload_requests` has returned.
          hours: Requests that are not finished after this many hours expire.
          idempotency_key: Repeating the call with the same key returns the same batch. By default each call has a new key.
        """
        body = payloads.encode_json({"input_file_id": file_id, "endpoint": VIDEOS, "completion_window": f"{hours}h"})
        headers = {"idempotency-key": idempotency_key or str(uuid4())}
        return _batch_of(await self._record(Request("POST", "/v1/batches", content=body, headers=headers)))

    async def retrieve_batch(self, batch: str | Batch) -> Batch:
        """Get the current state of a batch."""
        return _batch_of(await self._record(Request("GET", _path_of(batch))))

    async def list_batches(self, *, limit: int = 20, after: str | None = None, id: str | None = None) -> list[Batch]:
        """List the newest batches, at most 100, or those that are older than the one whose id is `after`. `id` is a prefix of their ids."""
        query = {"limit": limit, "after": after, "id": id}
        request = Request("GET", "/v1/batches", params={name: value for name, value in query.items() if value is not None})
        return [_batch_of(record) for record in (await self._record(request, required="data"))["data"]]

    async def cancel_batch(self, batch: str | Batch) -> Batch:
        """Cancel a batch. Its finished videos stay."""
        return _batch_of(await self._record(Request("POST", f"{_path_of(batch)}/cancel")))

    async def follow_batch(
        self, batch: str | Batch, *, on_change: Callable[[Batch], object] | None = None
    ) -> AsyncGenerator[BatchResult, None]:
        """Iterate over a BatchResult for each line of a batch, as they end. Leaving early cancels nothing.

        Args:
          batch: The batch, or its id.
          on_change: Called with each new state of the batch.
        """
        seen = set[int]()
        last = None
        while last is None or not last.is_final:
            now = await self.retrieve_batch(batch)
            if on_change is not None and now != last:
                await self._connection.backend.notify(on_change, now)
            last = now
            known = len(seen)
            if now.completed + now.failed > known:
                async for record in self._results(now, after=known):
                    if record["line"] not in seen:
                        seen.add(record["line"])
                        yield await self._result_of(record)
            if len(seen) == known and not now.is_final:
                await self._connection.backend.sleep(POLL_SECONDS)

    async def _results(self, batch: Batch, *, after: int) -> AsyncGenerator[dict[str, Any], None]:
        """Yield the next results of a batch that runs, or all of one that has ended."""
        if not batch.is_final:
            for record in (await self._record(Request("GET", f"{_path_of(batch)}/results", {"after": after}), required="data"))["data"]:
                yield record
        for file_id in filter(None, (batch.record["output_file_id"], batch.record["error_file_id"])):
            content = await downloads.download(self._connection, Request("GET", f"/v1/files/{id_of(file_id)}/content"), None)
            for line in content.data.splitlines():
                yield json.loads(line)

    async def _result_of(self, record: dict[str, Any]) -> BatchResult:
        if (error := record["error"]) is not None:
            return BatchResult(record["custom_id"], None, JobError(error["code"], error["message"]))
        made = record["response"]["body"]
        if "status" not in made:  # in a batch of images, a result holds only the job's id
            try:
                made = await self._record(Request("GET", f"{VIDEOS}/{id_of(made['data'][0]['id'])}"))
            except AiprodClientError as gone:
                if gone.code != "not_found":
                    raise
                return BatchResult(record["custom_id"], None, JobError(gone.code, gone.message))
        return BatchResult(record["custom_id"], video_of(made), None)

    async def _record(self, request: Request, *, required: str = "id") -> dict[str, Any]:
        return read_record(await self._connection.send(request), required=required)


def _path_of(batch: str | Batch) -> str:
    return f"/v1/batches/{id_of(batch if isinstance(batch, str) else batch.id)}"


def _batch_of(record: dict[str, Any]) -> Batch:
    counts = record["request_counts"]
    return Batch(record["id"], record["status"], counts["total"], counts["completed"], counts["failed"], record)
