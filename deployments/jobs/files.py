"""Store the database records of tenants' files: batch inputs, batch outputs and uploaded media.

The files' content is not in the database, but in the artifact store.
"""

import secrets
from collections.abc import Collection
from dataclasses import dataclass, fields
from typing import Any

from sqlalchemy import Connection, and_, delete, func, insert, literal, select

from aiprod_components.errors import ConflictError, NotFoundError, QuotaError, shown
from deployments.jobs.admission import QUOTA_RETRY_SECONDS
from deployments.jobs.db.clock import Clock, later_of
from deployments.jobs.db.database import Database
from deployments.jobs.pages import read_page
from deployments.jobs.tables import batches, believed_time, files, is_unfinished_batch
from deployments.jobs.tenants import lock_tenant

# The values of a file's `purpose` for a batch's input and output. A file with any other purpose is an image, a video or audio.
BATCH_INPUT_PURPOSE = "batch"
BATCH_OUTPUT_PURPOSE = "batch_output"
MAX_FILES = 10_000  # per tenant
# 30 days in seconds. This is the longest lifetime that a client may ask for.
# It is also how long the record of an ended batch is kept, unless the batch's results never expire.
MONTH = 30 * 86_400
# The lifetime, in seconds, that stands for "never expires", because the tables need an expiry time for every file.
# It is only 50 years because the column that stores the lifetime of a batch's results has 32 bits.
FOREVER = 50 * 365 * 86_400

# True for a file that is the input of an unfinished batch.
_is_input_of_live_batch = select(batches.c.id).where(is_unfinished_batch, batches.c.input_file == files.c.id).exists()


@dataclass(frozen=True)
class NewFile:
    """Describes a file whose content is already in the artifact store. `lines` counts its lines that are not blank."""

    id: str
    tenant: str
    filename: str
    purpose: str
    bytes: int
    lines: int


@dataclass(frozen=True)
class File(NewFile):
    """A stored file's row in the database, with its times."""

    created_at: float
    expires_at: float

    @property
    def expires(self) -> bool:
        """Whether the file has a limited lifetime."""
        return round(self.expires_at - self.created_at) != FOREVER


FILE_COLUMNS = [files.c[field.name] for field in fields(File)]  # the columns to select for a File


def new_file_id() -> str:
    return f"file-{secrets.token_hex(16)}"


class FileStore:
    """Stores the files of all tenants. Methods raise NotFoundError for a file that has expired or is another tenant's."""

    def __init__(self, database: Database, *, max_bytes: int, has_retention: bool = False) -> None:
        self.default_seconds = MONTH if has_retention else FOREVER  # lifetime of a file whose client sets no expiry
        self._database = database
        self._max_bytes = max_bytes

    def create(self, file: NewFile, kept_seconds: int) -> File:
        """Add a file that expires after `kept_seconds`. Raises QuotaError for an upload beyond its tenant's limits.

        A batch's output files count towards those limits too, but are never refused.
        """
        with self._database.write() as connection:
            now = lock_tenant(connection, file.tenant)
            if file.purpose != BATCH_OUTPUT_PURPOSE:
                self.check_room(file.tenant, file)
            start = now if kept_seconds == FOREVER else later_of(believed_time, literal(now))
            added = insert(files).values(**vars(file), created_at=now, expires_at=start + kept_seconds).returning(*FILE_COLUMNS)
            return File(*connection.execute(added).one())

    def check_room(self, tenant: str, new: NewFile | None = None) -> None:
        """Raises QuotaError if the tenant's files are beyond its limits, or would be with a `new` one."""
        with self._database.write() as connection:
            lock_tenant(connection, tenant)
            count, size = connection.execute(select(func.count(), func.coalesce(func.sum(files.c.bytes), 0)).where(_kept(tenant))).one()
        more, more_bytes, said = (0, 0, "") if new is None else (1, new.bytes, f" and this one {new.bytes}")
        if count + more > MAX_FILES or size + more_bytes > self._max_bytes:
            raise QuotaError(
                f"your {count} files have {size} bytes{said}, and the limits are {MAX_FILES} files and {self._max_bytes} bytes; "
                "delete some with DELETE /v1/files/ID",
                field=None if new is None else "file",
                retry_after=QUOTA_RETRY_SECONDS,
            )

    def get(self, tenant: str, id: str, field: str | None = None) -> File:
        with self._database.read() as connection:
            return find_file(connection, tenant, id, field=field)

    def page(self, tenant: str, after: str | None, limit: int, order: str, purpose: str | None) -> tuple[list[File], bool]:
        """Return a page of the tenant's files, and whether there are more."""
        wanted = select(*FILE_COLUMNS).where(_kept(tenant), *([] if purpose is None else [files.c.purpose == purpose]))
        with self._database.read() as connection:
            rows, has_more = read_page(connection, files, wanted, tenant=tenant, after=after, limit=limit, order=order)
        return [File(*row) for row in rows], has_more

    def delete(self, tenant: str, id: str) -> None:
        """Delete a file's row. Raises ConflictError while a batch reads the file."""
        with self._database.write() as connection:
            lock_tenant(connection, tenant)
            find_file(connection, tenant, id)
            if not connection.execute(delete(files).where(files.c.id == id, ~_is_input_of_live_batch)).rowcount:
                raise ConflictError(f"file {id} is the input of a batch that has not ended; wait for its end, or cancel it")

    def purge(self) -> list[str]:
        """Delete the rows of expired files that no batch reads, and return their ids."""
        with self._database.write() as connection:
            return list(
                connection.scalars(delete(files).where(files.c.expires_at <= Clock(), ~_is_input_of_live_batch).returning(files.c.id))
            )

    def missing_among(self, ids: Collection[str]) -> set[str]:
        """Return those of the ids that have no row."""
        with self._database.read() as connection:
            return set(ids) - set(connection.scalars(select(files.c.id).where(files.c.id.in_(ids))))


def find_file(connection: Connection, tenant: str, id: str, *, field: str | None = None) -> File:
    if (row := connection.execute(select(*FILE_COLUMNS).where(_kept(tenant), files.c.id == id)).one_or_none()) is None:
        raise NotFoundError(f"there is no file {shown(id)}; GET /v1/files lists those there are", field=field)
    return File(*row)


def _kept(tenant: str) -> Any:
    return and_(files.c.tenant == tenant, files.c.expires_at > Clock())
