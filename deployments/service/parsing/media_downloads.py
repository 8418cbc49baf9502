"""Download the media that a request body names by URL, and put them into the body."""

import asyncio
import base64
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.readers import image_decoder, video_probe
from aiprod_components.pipelines.keyframe_interpolation import MAX_KEYFRAMES
from deployments.outgoing import Outgoing
from deployments.service.parsing.body import Body
from deployments.service.parsing.uploads import LIST_URL_KEYS, URL_KEYS, large_media, media_by_path, with_large_files
from deployments.service.upload_budget import ChargeBytes

WEB_URL = re.compile("https?://", re.IGNORECASE)
MAX_DOWNLOADS = 3 + MAX_KEYFRAMES  # max URLs per body: enough for all keyframes and three other media
MAX_CONCURRENT_DOWNLOADS = 4


async def download_media(body: Body, outgoing: Outgoing, charge: ChargeBytes) -> Body:
    """Download the body's web URLs, and return the body with their contents: videos and audio as files, images as data URLs.

    `outgoing` does the fetching, and checks that each address is allowed. `charge` counts the downloaded bytes against
    the process's memory limit for uploads. Raises InvalidRequestError if the server may not fetch a URL.
    """
    # Each distinct URL is downloaded once. Its field, such as "last_frame.image_url", is named in errors.
    urls = {url: field for field, url in web_urls(body.fields)}
    if len(urls) > MAX_DOWNLOADS:
        raise InvalidRequestError(f"the body names {len(urls)} addresses, and at most {MAX_DOWNLOADS} are fetched; send files")
    if not urls:
        return body
    # Separate videos and audio from images. For the body {"sound": {"audio_url": URL}}, `file_urls` is {"sound": URL}.
    file_urls = {name: url for name, url in large_media(body.fields).items() if isinstance(url, str) and url in urls}
    # All other URLs are those of images. `rpartition` cuts a field such as "sound.audio_url" to "sound", a key of `file_urls`.
    image_urls = {url for field, url in web_urls(body.fields) if field.rpartition(".")[0] not in file_urls}
    slots = asyncio.Semaphore(MAX_CONCURRENT_DOWNLOADS)

    async def download(url: str, field: str) -> bytes:
        maximum = image_decoder.MAX_BYTES if url in image_urls else video_probe.MAX_BYTES
        async with slots:
            return await outgoing.fetch(url, field=field, max_bytes=maximum, charge=charge)

    downloads = [asyncio.create_task(download(url, field)) for url, field in urls.items()]
    try:
        contents = dict(zip(urls, await asyncio.gather(*downloads), strict=True))
    finally:
        for task in downloads:  # when one fails, `gather` lets the others go on
            task.cancel()
    body = with_large_files(body, {name: contents[url] for name, url in file_urls.items()})
    data_urls = {url: f"data:application/octet-stream;base64,{base64.b64encode(contents[url]).decode()}" for url in image_urls}
    media = {name: body.fields[name] for name in (*URL_KEYS, *LIST_URL_KEYS) if name in body.fields}  # the fields that hold media
    return replace(body, fields=body.fields | _replace_urls(media, data_urls))


def web_urls(fields: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each field that names its media file by a web URL, with the URL."""
    for field, medium in media_by_path(fields).items():
        for name in URL_KEYS.values():
            url = medium.get(name) if isinstance(medium, Mapping) else None
            if isinstance(url, str) and WEB_URL.match(url):
                yield f"{field}.{name}", url


def _replace_urls(value: Any, data_urls: Mapping[str, str]) -> Any:
    if isinstance(value, Mapping):
        return {
            name: data_urls.get(inner, inner) if name in URL_KEYS.values() and isinstance(inner, str) else _replace_urls(inner, data_urls)
            for name, inner in value.items()
        }
    if isinstance(value, list):
        return [_replace_urls(inner, data_urls) for inner in value]
    return value
