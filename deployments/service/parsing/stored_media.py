"""Put the contents of uploaded files and of earlier videos into a request body that names them by `file_id`.

For example, `"input_reference": {"file_id": ...}` becomes `"input_reference": {"image_url": "data:..."}`.
"""

import base64
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from aiprod_components.errors import ConflictError, InvalidRequestError, MissingArtifactError, NotFoundError, shown
from aiprod_components.values import Upload
from deployments.jobs.records import LIVE
from deployments.service.content import LAST_FRAME, no_such_video
from deployments.service.input_videos import InputVideos, kind_for
from deployments.service.parsing.body import MAX_BYTES, MAX_MULTIPART_BYTES, Body
from deployments.service.parsing.uploads import LIST_URL_KEYS, URL_KEYS, VIDEO_ID, large_media, media_by_path, with_large_files
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.artifacts import batch_file_key
from deployments.storage.threads import in_store_thread

FILE_ID = "file_id"


async def read_stored_media(body: Body, videos: InputVideos, *, tenant: str, charge: ChargeBytes) -> Body:
    """Return the body with each `file_id` replaced by the content of that file, which must belong to `tenant`.

    `charge` counts the files' bytes against the server's memory budget for uploads.
    Raises InvalidRequestError, NotFoundError or ConflictError.
    """
    if not any(map(_names_file, media_by_path(body.fields).values())):
        return body
    return await in_store_thread(_StoredMedia(videos, tenant, charge).put_into, body)


def _names_file(medium: Any) -> bool:
    return isinstance(medium, Mapping) and FILE_ID in medium


class _StoredMedia:
    """Reads the stored files that one body names. Together they may be only as large as a request body may be."""

    def __init__(self, videos: InputVideos, tenant: str, charge: ChargeBytes) -> None:
        self._videos = videos
        self._storage = videos.storage
        self._tenant = tenant
        self._charge = charge
        self._bytes = 0
        self._video_ids: list[str] = []
        self._placeholders: dict[bytes, Upload] = {}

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
        body = replace(
            body, fields={**fields, **media}, input_videos=tuple(dict.fromkeys(self._video_ids)), placeholders=self._placeholders
        )
        return with_large_files(body, files)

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
            raise InvalidRequestError(f"{field} must be the id of a file or of a video, got {shown(file_id)}", field=field)
        charge = partial(self._count, field=field, max_bytes=max_bytes)
        if file_id.startswith("video_"):
            return self._read_video(file_id, field=field, charge=charge)
        file = self._storage.files.get(self._tenant, file_id, field)
        charge(file.bytes)
        try:
            return self._storage.artifacts.get(batch_file_key(file.id))
        except MissingArtifactError as error:
            raise NotFoundError(f"the content of file {file.id} does not exist any more; upload it again", field=field) from error

    def _read_video(self, named: str, *, field: str, charge: ChargeBytes) -> bytes:
        """Return the file that a video gives, or its placeholder's data if the video is not completed yet."""
        if (match := VIDEO_ID.fullmatch(named)) is None:
            raise InvalidRequestError(f"{field} must be a video's id, alone or followed by /{LAST_FRAME}, got {shown(named)}", field=field)
        if (source := self._storage.jobs.get_owned(self._tenant, match[1])) is None:
            raise no_such_video(match[1], field=field)
        url_key = (URL_KEYS | LIST_URL_KEYS)[field.partition(".")[0]]
        kind = kind_for(source, url_key=url_key, is_last_frame=bool(match[2]), field=field)
        self._video_ids.append(source.id)
        if source.status in LIVE:
            placeholder = self._videos.placeholder(source, kind, field=field)
            self._placeholders[placeholder.data] = placeholder
            return placeholder.data
        try:
            # For a last frame the whole video is read, but only the image becomes a part of the request.
            data = self._videos.read(source, kind, charge=self._charge if kind == LAST_FRAME else charge)
        except (ConflictError, NotFoundError) as error:
            raise type(error)(f"{field}: {error.message}", field=field) from error
        if kind == LAST_FRAME:
            charge(len(data))
        return data

    def _count(self, size: int, *, field: str, max_bytes: int) -> None:
        self._bytes += size
        if self._bytes > max_bytes:
            raise InvalidRequestError(f"{field}: the files of a request must have at most {max_bytes} bytes; use smaller ones", field=field)
        self._charge(size)
