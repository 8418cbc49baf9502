"""Encode a request's body as JSON or as a multipart form. Its files are read in chunks, each time the request is sent.

The server recognizes a repeated idempotency key by a hash of the fields and files. So the choice between JSON and a form
must not change between releases.
"""

import base64
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from json import dumps
from typing import Any
from uuid import uuid4

import httpx2

from aiprod_client.errors import AiprodClientError
from aiprod_client.media import MediaFile
from aiprod_client.settings import FILE_LISTS, FILES, files_in

JSON = "application/json"
DATA_URL = re.compile(r"data:[^,]*;base64,")
MAX_JSON_BYTES = 35_000_000  # the server's limit for JSON, for the texts of a form, and for a gRPC message
MAX_FORM_BYTES = 535_000_000  # the server's limit for a multipart form with its files
# The key of the URL in each field that is one file, and in each entry of a list of files.
URL_KEYS = dict(FILES.values())
SHOT_URL_KEYS = URL_KEYS | {"video": "video_url"}
LIST_URL_KEYS = FILE_LISTS | {"keyframes": "image_url"}


@dataclass(frozen=True)
class _DataUrl:
    """A file that is sent as a data URL."""

    file: MediaFile

    @property
    def size(self) -> int:
        return len(self.file.data_url_prefix) + 4 * ((self.file.size + 2) // 3)

    def chunks(self) -> Iterator[bytes]:
        yield self.file.data_url_prefix.encode()
        yield from map(base64.b64encode, self.file.chunks())


@dataclass(frozen=True)
class Payload:
    """An encoded body: its texts, with files between them."""

    content_type: str
    parts: tuple[bytes | MediaFile | _DataUrl, ...]

    @property
    def size(self) -> int:
        return sum(len(part) if isinstance(part, bytes) else part.size for part in self.parts)

    def chunks(self) -> Iterator[bytes]:
        for part in self.parts:
            yield from [part] if isinstance(part, bytes) else part.chunks()


class _Markers:
    """Lets an encoder write a unique marker where a file goes, so that it need not read the file."""

    def __init__(self) -> None:
        self._marker = uuid4().hex
        self._files: list[MediaFile | _DataUrl] = []

    def mark(self, file: MediaFile | _DataUrl) -> str:
        self._files.append(file)
        return f"{self._marker}{len(self._files) - 1}{self._marker}"

    def dumps(self, value: Any) -> str:
        # httpx2's JSON encoding is not used, because it raises on NaN. The server's error for NaN is better: it names the field.
        return dumps(value, default=self._mark_data_url)

    def _mark_data_url(self, value: object) -> str:
        if not isinstance(value, MediaFile):
            raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
        return self.mark(_DataUrl(value))

    def payload(self, content_type: str, encoded: bytes) -> Payload:
        """Return an encoded body with each file in place of its marker."""
        pieces = encoded.split(self._marker.encode())  # texts and the numbers of files, in turns
        return Payload(content_type, tuple(self._files[int(piece)] if index % 2 else piece for index, piece in enumerate(pieces)))


def encode(body: Mapping[str, Any], **attached: MediaFile) -> Payload:
    """Encode a body as JSON, or as a form if files are `attached` or too large for JSON. Raises AiprodClientError if it is too large."""
    fields, files = split_large_files(body)
    files |= attached
    payload = encode_form(fields, files) if files else encode_json(fields)
    check_size(payload.size, files_in([fields, files]), limit=MAX_FORM_BYTES if files else MAX_JSON_BYTES)
    return payload


def encode_json(body: Mapping[str, Any]) -> Payload:
    markers = _Markers()
    return markers.payload(JSON, markers.dumps(body).encode())


def encode_form(fields: Mapping[str, Any], files: Mapping[str, MediaFile], *, filename: str | None = None) -> Payload:
    """Encode a multipart form. By default each file has the name of its field."""
    markers = _Markers()
    texts = {name: value if isinstance(value, str) else markers.dumps(value) for name, value in fields.items() if value is not None}
    parts = {name: (filename or name, markers.mark(file).encode(), "application/octet-stream") for name, file in files.items()}
    form = httpx2.Request("POST", "http://encoded.invalid", data=texts, files=parts)
    return markers.payload(form.headers["content-type"], form.read())


def check_size(size: int, files: Iterable[MediaFile], *, limit: int, way_out: str = "send smaller files") -> None:
    """Raise AiprodClientError if a request is too large. The error names its largest file."""
    if size <= limit:
        return
    problem = f"the request must be at most {limit // 10**6} MB, got {size:,} bytes"
    largest = max(files, key=lambda file: file.size, default=None)
    if largest is None:
        raise AiprodClientError(f"{problem}; {way_out}", code="invalid_request")
    raise AiprodClientError(
        f"{problem}, of which {largest.name} has {largest.size:,}; {way_out}", code="invalid_request", param=largest.name
    )


def split_large_files(body: Mapping[str, Any]) -> tuple[Mapping[str, Any], dict[str, MediaFile]]:
    """Return the fields that fit into JSON, and the files that must be sent beside them, by names such as `reference_videos.0`.

    Videos and audio leave the body first, and images only if that is not enough.
    """
    fields = body
    files: dict[str, MediaFile] = {}
    for keys in (("video_url", "audio_url"), ("image_url",)):
        if encode_json(fields).size <= MAX_JSON_BYTES:
            break
        fields, taken = split_files(fields, keys)
        files |= taken
    return fields, files


def split_files(
    body: Mapping[str, Any], keys: Container[str], url_keys: Mapping[str, str] = URL_KEYS
) -> tuple[dict[str, Any], dict[str, MediaFile]]:
    """Return a body without the files whose URL has one of the `keys`, and those files. Malformed fields stay: the server explains them."""
    fields = dict(body)
    files: dict[str, MediaFile] = {}
    for name, key in url_keys.items():
        if key in keys and (file := _file_in(fields.get(name), key, name=name)):
            files[name] = file
            del fields[name]
    for name, key in LIST_URL_KEYS.items():
        if key in keys and isinstance(fields.get(name), list):
            fields[name] = entries = list(fields[name])
            for index, entry in enumerate(entries):
                part = f"{name}.{index}"
                if file := _file_in(entry, key, name=part):
                    files[part] = file
                    entries[index] = {other: value for other, value in entry.items() if other != key} | {"file": part}
    if isinstance(fields.get("shots"), list):
        fields["shots"] = shots = list(fields["shots"])
        for index, shot in enumerate(shots):
            if isinstance(shot, Mapping):
                shots[index], of_shot = split_files(shot, keys, SHOT_URL_KEYS)
                files |= {f"shots.{index}.{name}": file for name, file in of_shot.items()}
    return fields, files


def _file_in(medium: Any, key: str, *, name: str) -> MediaFile | None:
    """Return the file that a field has under `key`. It may be a data URL, from `VideoSettings.more`."""
    url = medium.get(key) if isinstance(medium, Mapping) else None
    if isinstance(url, str) and (prefix := DATA_URL.match(url)):
        return MediaFile.checked(base64.b64decode(url[prefix.end() :]), name=name, key=key)
    return url if isinstance(url, MediaFile) else None
