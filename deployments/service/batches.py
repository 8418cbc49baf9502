"""Implement the API's operations on batches and their files, for HTTP and gRPC.

A batch is a set of requests that a client uploads as one file, as in OpenAI's Batch API. This module only stores files
and batches. The code in `deployments/batches` runs the batches.
"""

import io
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from tempfile import TemporaryFile
from typing import IO, Any

from pydantic import BaseModel, ValidationError

from aiprod_components.errors import InvalidRequestError, NotFoundError, QuotaError, RateLimitedError, StorageFullError
from aiprod_components.media.readers.video_probe import MAX_BYTES
from aiprod_components.pipelines.request.field_errors import explain
from deployments.jobs.batches import NewBatch
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.files import BATCH_INPUT_PURPOSE, BATCH_OUTPUT_PURPOSE, MAX_FILES, NewFile, new_file_id
from deployments.service.auth import Caller
from deployments.service.batch_input import MAX_LINES, copy_lines
from deployments.service.content import Content
from deployments.service.documents.batches import (
    Batch,
    BatchFields,
    BatchResults,
    DeletedFile,
    ExpiresAfter,
    File,
    FileForm,
    batch_object,
    file_object,
)
from deployments.service.idempotency import check_key
from deployments.service.pages import DEFAULT_PAGE_SIZE, Page, check_page, page_of, read_id_prefix
from deployments.service.parsing.body_threads import BodyThreads
from deployments.service.temporary_space import report_full_temp_disk
from deployments.service.upload_budget import ChargeBytes, UploadBudget
from deployments.storage.artifacts import batch_file_key
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread

JSON_LINES = "application/jsonl"
BYTES = "application/octet-stream"
MAX_RESULTS = 100  # results per page
MAX_UPLOADS = 16  # concurrent uploads per tenant
MAX_FILENAME_LENGTH = 255  # max characters of a file's name


class BatchService:
    """Creates, lists and deletes files and batches. Raises only AiprodErrors.

    `wake` tells a dispatcher that there is work. `budget` limits the bytes of uploads that this process holds in memory.
    """

    def __init__(self, storage: Storage, wake: Callable[[], Awaitable[None]], budget: UploadBudget) -> None:
        self._budget = budget
        self._storage = storage
        self._wake = wake
        # Uploads are stored in separate threads. Copying 200 MB takes seconds, and in the artifact store's own threads
        # it would hold up downloads.
        self._threads = BodyThreads()
        self._uploads = Counter[str]()  # the number of uploads in progress, by tenant

    @contextmanager
    def reserve_upload(self, caller: Caller) -> Iterator[ChargeBytes]:
        """Count an upload as in progress while the `with` block runs. Raises RateLimitedError if the tenant has too many.

        Yields a function that counts bytes against the memory budget. Call it with the sizes of the data that arrive.
        """
        if self._uploads[caller.tenant] >= MAX_UPLOADS:
            raise RateLimitedError(f"{MAX_UPLOADS} of your files are being uploaded; try again when one is stored")
        self._uploads[caller.tenant] += 1
        try:
            with self._budget.hold(caller.tenant) as charge:
                yield charge
        finally:
            self._uploads[caller.tenant] -= 1

    async def create_file(self, content: IO[bytes], fields: Mapping[str, Any], *, filename: str, caller: Caller) -> File:
        # Validate the form's other fields. The form requires `file`, so None stands in for the content.
        form = _validate(FileForm, {**fields, "file": None})
        # `media=True` limits how many of the threads one tenant can occupy.
        async with self._threads.reserve(caller.tenant, media=True) as run:
            return await run(self._create_file, content, form, filename[:MAX_FILENAME_LENGTH], caller.tenant)

    def _create_file(self, content: IO[bytes], form: FileForm, filename: str, tenant: str) -> File:
        """Store the content, then its row.

        Both happen in one thread call. Otherwise a client could disconnect in between, and leave content that no quota counts.
        """
        with report_full_temp_disk(), TemporaryFile() as copy:
            has_requests = form.purpose == BATCH_INPUT_PURPOSE  # otherwise it is a media file, which is stored unchanged
            lines = copy_lines(content, copy) if has_requests else 0
            stored = copy if has_requests else content
            size = stored.seek(0, io.SEEK_END)
            file = NewFile(new_file_id(), tenant, filename, form.purpose, size, lines)
            if not has_requests and not 1 <= file.bytes <= MAX_BYTES:
                raise InvalidRequestError(f"file must be a medium of 1 to {MAX_BYTES} bytes, got {file.bytes}; send another", field="file")
            self._storage.files.check_room(tenant, file)
            self._storage.check_space(file.bytes)
            self._storage.database.check_identity()
            self._storage.leftovers.note([batch_file_key(file.id)])
            stored.seek(0)
            self._storage.artifacts.put(batch_file_key(file.id), stored)
        try:
            return file_object(self._storage.files.create(file, self._seconds_of(form.expires_after)))
        except QuotaError, StorageFullError:  # another upload has taken the space
            self._storage.artifacts.delete(batch_file_key(file.id))
            raise

    def _seconds_of(self, lifetime: ExpiresAfter | None) -> int:
        return self._storage.files.default_seconds if lifetime is None else lifetime.seconds

    async def get_file(self, file_id: str, *, caller: Caller) -> File:
        return file_object(await in_database_thread(self._storage.files.get, caller.tenant, file_id))

    async def list_files(
        self, *, caller: Caller, after: str | None = None, limit: int = MAX_FILES, order: str = "desc", purpose: str | None = None
    ) -> Page[File]:
        check_page(after, limit, order, max_limit=MAX_FILES)
        found, has_more = await in_database_thread(self._storage.files.page, caller.tenant, after, limit, order, purpose)
        return page_of(list(map(file_object, found)), has_more=has_more)

    async def content(self, file_id: str, *, caller: Caller) -> Content:
        file = await in_database_thread(self._storage.files.get, caller.tenant, file_id)
        artifacts = self._storage.artifacts
        if (stat := await in_store_thread(artifacts.stat, key := batch_file_key(file.id))) is None:
            raise NotFoundError(f"the content of file {file.id} does not exist any more")
        name, media_type = (
            (f"{file.id}.jsonl", JSON_LINES) if file.purpose in (BATCH_INPUT_PURPOSE, BATCH_OUTPUT_PURPOSE) else (file.id, BYTES)
        )
        return Content(name, key, media_type, stat.size, stat.etag, artifacts)

    async def delete_file(self, file_id: str, *, caller: Caller) -> DeletedFile:
        await in_database_thread(self._storage.database.run_deletion, self._delete_file_row, caller.tenant, file_id)
        await in_store_thread(self._storage.artifacts.delete, batch_file_key(file_id))
        return {"id": file_id, "object": "file", "deleted": True}

    def _delete_file_row(self, tenant: str, file_id: str) -> None:
        with self._storage.database.write():
            self._storage.files.delete(tenant, file_id)
            self._storage.leftovers.note([batch_file_key(file_id)])

    async def create(self, fields: Mapping[str, Any], *, caller: Caller, idempotency_key: str | None = None) -> Batch:
        options = _validate(BatchFields, {name: value for name, value in fields.items() if value is not None})
        if idempotency_key is not None:
            check_key(idempotency_key)
        hours = int(options.completion_window.removesuffix("h"))
        lifetime = self._seconds_of(options.output_expires_after)
        new = NewBatch(caller.tenant, options.input_file_id, hours, options.metadata, lifetime, idempotency_key, options.endpoint)
        batch = await in_database_thread(self._create_if_space, new, caller.key_id)
        await self._wake()
        return batch

    def _create_if_space(self, new: NewBatch, key_id: str | None) -> Batch:
        store = self._storage.batches
        is_repeated = new.idempotency_key is not None and store.has_key(new.tenant, new.idempotency_key)
        if not is_repeated:
            self._storage.database.check_identity()
            self._storage.check_space()
        return batch_object(store.create(new, key_id))

    async def get(self, batch_id: str, *, caller: Caller) -> Batch:
        batch = await in_database_thread(self._storage.batches.get, caller.tenant, batch_id)
        return batch_object(batch, await in_database_thread(self._storage.jobs.read_holds))

    async def list(self, *, caller: Caller, after: str | None = None, limit: int = DEFAULT_PAGE_SIZE, id: str | None = None) -> Page[Batch]:
        check_page(after, limit)
        found, has_more = await in_database_thread(
            self._storage.batches.page, caller.tenant, after, limit, read_id_prefix(id, kind="batch")
        )
        holds = await in_database_thread(self._storage.jobs.read_holds)
        return page_of([batch_object(batch, holds) for batch in found], has_more=has_more)

    async def cancel(self, batch_id: str, *, caller: Caller) -> Batch:
        run_deletion = self._storage.database.run_deletion
        return batch_object(await in_database_thread(run_deletion, self._storage.batches.cancel, caller.tenant, batch_id))

    async def results(self, batch_id: str, *, caller: Caller, after: int = 0) -> BatchResults:
        """Return the next results of a batch that runs; none once it has ended, since its lines are then being deleted."""
        if not 0 <= after <= MAX_LINES:
            raise InvalidRequestError(f"after must be 0 to {MAX_LINES}, got {after}", field="after")
        store = self._storage.batches
        found = await in_database_thread(store.results, batch_id, after, MAX_RESULTS)
        batch = await in_database_thread(store.get, caller.tenant, batch_id)
        return {"object": "list", "data": found if batch.ended_at is None else []}


def _validate[Fields: BaseModel](model: type[Fields], fields: Mapping[str, Any]) -> Fields:
    try:
        return model.model_validate(fields)
    except ValidationError as error:
        raise explain(error, known=list(model.model_fields)) from error
