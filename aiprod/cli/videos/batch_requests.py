"""Define the requests of `aiprod batch`, one for each row of its input file.

A request holds placeholders for its media files, so that a file's content need not stay in memory until its upload.
The output folder stores a hash (digest) of each request, so that a rerun recognizes the rows that are done.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from aiprod_client.media import MediaFile

LEGACY_DIGEST_LENGTH = 16  # the number of hex digits that `Row.legacy_digest` returns


@dataclass(frozen=True)
class MediaPlaceholder:
    """Stands for a media file in a request body, until the file is uploaded. Files with the same content compare equal."""

    digest: str  # the hash of the content
    size: int  # in bytes
    source: Path | bytes = field(compare=False, repr=False)  # the file, or its content


@dataclass(frozen=True)
class Row:
    """Holds one row of the input file: its id and request body, or the `error` that makes it invalid."""

    id: str
    prompt: str
    body: dict[str, Any]
    digest: str = ""  # the request's hash, from `digest_of`
    error: str | None = None
    has_own_id: bool = False  # whether the input file gave the id; otherwise it was generated
    blank_cells: Mapping[str, Any] = field(default_factory=dict[str, Any])  # null or empty cells, by field; for `legacy_digest`

    @property
    def media(self) -> set[MediaPlaceholder]:
        return set(_media_in(self.body))

    @property
    def files(self) -> list[Path]:
        """The paths of all media files that the row names, including files with equal content."""
        return [medium.source for medium in _media_in(self.body) if isinstance(medium.source, Path)]

    def body_with(self, file_ids: Mapping[MediaPlaceholder, str]) -> dict[str, Any]:
        """Return the body to send, with each placeholder replaced by the id of its uploaded file."""
        return _replace_media(self.body, lambda _, medium: {"file_id": file_ids[medium]})

    def legacy_digest(self) -> str:
        """Return the request's hash in the form that output folders of earlier releases have, so that they can be resumed.

        This form hashes the body together with the blank fields, and with each media file inlined as a data URL.
        """
        body = _replace_media(self.body, lambda key, medium: {key: MediaFile.checked(medium.source, name=key, key=key).data_url()})
        return _hash({**self.blank_cells, **body})[:LEGACY_DIGEST_LENGTH]


def digest_of(body: Mapping[str, Any]) -> str:
    """Hash a request by its fields and the content of its media."""
    return _hash(_replace_media(body, lambda key, medium: {key: medium.digest}))


def _hash(body: Mapping[str, Any]) -> str:
    return hashlib.sha256(json.dumps(body, sort_keys=True).encode()).hexdigest()


def _media_in(value: Any) -> Iterator[MediaPlaceholder]:
    if isinstance(value, MediaPlaceholder):
        yield value
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _media_in(inner)


def _replace_media(value: Any, entry: Callable[[str, MediaPlaceholder], dict[str, str]]) -> Any:
    """Replace each medium and its key by what `entry` returns for the two."""
    if isinstance(value, list):
        return [_replace_media(inner, entry) for inner in value]
    if not isinstance(value, dict):
        return value
    replaced: dict[str, Any] = {}
    for key, inner in value.items():
        if isinstance(inner, MediaPlaceholder):
            replaced |= entry(key, inner)
        else:
            replaced[key] = _replace_media(inner, entry)
    return replaced
