"""Build signed URLs, which give access to a video without an API key. Each URL begins with the server's `base_url`."""

from urllib.parse import urlencode

from deployments.service.auth import Caller, Link
from deployments.service.content import VARIANTS
from deployments.service.links import LinkSigner, VideoLinks, new_link


def links_object(
    base_url: str,
    signer: LinkSigner,
    link: Link,
    *,
    caller: Caller,
) -> VideoLinks:
    """Return the API's response with a signed URL for each "target": the video's files, its stream and its events.

    `link` names the video and the time of expiry. `signer` makes a token for each target.
    """

    def signed_url(target: str) -> str:
        token = signer.sign(link, target, key_id=caller.key_id)
        return _url(base_url, link.video_id, target, token=token)

    return VideoLinks(
        id=link.video_id,
        object="video.links",
        expires_at=link.expires_at,
        ends_with_key=link.expires_at == caller.key_expires_at,  # whether the URLs expire together with the API key
        video=signed_url("video"),
        thumbnail=signed_url("thumbnail"),
        spritesheet=signed_url("spritesheet"),
        preview=signed_url("preview"),
        stream=signed_url("stream"),
        events=signed_url("events"),
    )


def file_url(base_url: str, signer: LinkSigner, video_id: str, *, caller: Caller) -> str:
    """Return a URL at which a job's file opens without an API key. If the server requires keys, that is a signed link."""
    if caller.key_id is None:
        return _url(base_url, video_id, "video")
    token = signer.sign(new_link(video_id, caller=caller), "video", key_id=caller.key_id)
    return _url(base_url, video_id, "video", token=token)


def _url(base_url: str, video_id: str, target: str, **query: str) -> str:
    # All of a video's files (VARIANTS) share the route `content`. `?variant=` selects a file other than the video itself.
    route = "content" if target in VARIANTS else target
    if route == "content" and target != "video":
        query = {"variant": target, **query}
    url = f"{base_url}/v1/videos/{video_id}/{route}"
    return f"{url}?{urlencode(query)}" if query else url
