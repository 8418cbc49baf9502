"""Put the contents of previously uploaded files into a request body that names them by `file_id`.

For example, `"input_reference": {"file_id": ...}` becomes `"input_reference": {"image_url": "data:..."}`.
"""

import base64
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from aiprod_components.errors import InvalidRequestError, MissingArtifactError, NotFoundError, shown
from deployments.service.parsing.body import MAX_BYTES, MAX_MULTIPART_BYTES, Body
from deployments.service.parsing.uploads import LIST_URL_KEYS, URL_KEYS, large_media, media_by_path, with_large_files
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.artifacts import batch_file_key
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread

FILE_ID = "file_id"


async def read_stored_media(body: Body, storage: Storage, *, tenant: str, charge: ChargeBytes) -> Body:
    """Return the body with each `file_id` replaced by the content of that file, which must belong to `tenant`.

    `charge` counts the files' bytes against the server's memory budget for uploads.
    Raises InvalidRequestError or NotFoundError.
    """
    if not any(map(_names_file, media_by_path(body.fields).values())):
        return body
    return await in_store_thread(_StoredMedia(storage, tenant, charge).put_into, body)


def _names_file(medium: Any) -> bool:
    return isinstance(medium, Mapping) and FILE_ID in medium


class _StoredMedia:
    """Reads the stored files that one body names. Together they may be only as large as a request body may be."""

    def __init__(self, storage: Storage, tenant: str, charge: ChargeBytes) -> None:
        self._storage = storage
        self._tenant = tenant
        self._charge = charge
        self._bytes = 0

    def put_into(self, body: Body) -> Body:
        """Return the body with the files' contents: images as data URLs in their fields, videos and audio as attached files."""
        # The file ids of videos and audio, by path. A path is a field's name, or NAME.INDEX for an item of a list.
        large = large_media(body.fields, key=FILE_ID)
        fields = body.fields
        # All other media become data URLs. URL_KEYS gives each field's key for a URL, such as "image_url".
        # LIST_URL_KEYS does the same for the fields that are lists.
        media = {name: self._with_url(fields[name], key, at=name) for name, key in URL_KEYS.items() if name in fields and name not in large}
        for name, key in LIST_URL_KEYS.items():
            if isinstance(listed := fields.get(name), list):
                by_path = {f"{name}.{index}": each for index, each in enumerate(listed)}
                media[name] = [each if path in large else self._with_url(each, key, at=path) for path, each in by_path.items()]
        files = {name: self._read(file_id, field=f"{name}.{FILE_ID}", max_bytes=MAX_MULTIPART_BYTES) for name, file_id in large.items()}
        return with_large_files(replace(body, fields={**fields, **media}), files)

    def _with_url(self, medium: Any, key: str, *, at: str) -> Any:
        """Replace the `file_id` of one media object by a data URL under `key`. `at` is the field's path, for errors."""
        if not _names_file(medium):
            return medium
        if key in medium:
            raise InvalidRequestError(f"{at} has both {FILE_ID} and {key}; leave one out", field=at)
        data = self._read(medium[FILE_ID], field=f"{at}.{FILE_ID}", max_bytes=MAX_BYTES)
        others = {name: value for name, value in medium.items() if name != FILE_ID}
        return {**others, key: f"data:application/octet-stream;base64,{base64.b64encode(data).decode()}"}

    def _read(self, file_id: Any, *, field: str, max_bytes: int) -> bytes:
        if not isinstance(file_id, str):
            raise InvalidRequestError(f"{field} must be the id that POST /v1/files has returned, got {shown(file_id)}", field=field)
        file = self._storage.files.get(self._tenant, file_id, field)
        self._bytes += file.bytes
        if self._bytes > max_bytes:
            raise InvalidRequestError(f"{field}: the files of a request must have at most {max_bytes} bytes; use smaller ones", field=field)
        self._charge(file.bytes)
        try:
            return self._storage.artifacts.get(batch_file_key(file.id))
        except MissingArtifactError as error:
            raise NotFoundError(f"the content of file {file.id} does not exist any more; upload it again", field=field) from error
