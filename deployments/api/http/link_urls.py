"""Write the URLs of signed links, and recognize the requests that come by one."""

import re
from dataclasses import dataclass
from urllib.parse import urlencode

from starlette.requests import HTTPConnection

from deployments.api.bearer import bearer_key
from deployments.api.proxies import base_url, own_path
from deployments.service.auth import Caller, Link
from deployments.service.content import VARIANTS
from deployments.service.links import Links, VideoLinks, new_link

LINKED_PATH = re.compile(r"/v1/videos/([^/]+)/(content|stream|events)")
TOKEN_PARAMETER = {
    "name": "token",
    "in": "query",
    "schema": {"type": "string"},
    "description": "The token of a signed link, in place of an API key.",
}


@dataclass(frozen=True)
class SentLink:
    """What a request asks for, and its token, which is not verified yet."""

    video_id: str
    target: str
    token: str


def read_link(request: HTTPConnection) -> SentLink | None:
    """Return the link of a request, or None if it has none. An API key takes precedence."""
    path = LINKED_PATH.fullmatch(own_path(request.scope))
    if path is None or "token" not in request.query_params:
        return None
    if bearer_key(request.headers.get("authorization")):
        return None
    video_id, route = path.groups()
    target = request.query_params.get("variant", "video") if route == "content" else route
    # Some mailers append their parameters with a second question mark, or have a `token` too.
    token = request.query_params.getlist("token")[0].partition("?")[0]
    return SentLink(video_id, target, token)


def links_object(
    request: HTTPConnection,
    links: Links,
    link: Link,
    *,
    caller: Caller,
) -> VideoLinks:
    """Sign a URL for each target of a video."""

    def signed_url(target: str) -> str:
        token = links.sign(link, target, key_id=caller.key_id)
        return _url(request, link.video_id, target, token=token)

    return VideoLinks(
        id=link.video_id,
        object="video.links",
        expires_at=link.expires_at,
        ends_with_key=link.expires_at == caller.key_expires_at,
        video=signed_url("video"),
        thumbnail=signed_url("thumbnail"),
        spritesheet=signed_url("spritesheet"),
        preview=signed_url("preview"),
        stream=signed_url("stream"),
        events=signed_url("events"),
    )


def file_url(request: HTTPConnection, links: Links, video_id: str, *, caller: Caller) -> str:
    """Return a URL of a job's file that needs no key. Where keys are required, it is signed."""
    if caller.key_id is None:
        return _url(request, video_id, "video")
    token = links.sign(new_link(video_id, caller=caller), "video", key_id=caller.key_id)
    return _url(request, video_id, "video", token=token)


def _url(request: HTTPConnection, video_id: str, target: str, **query: str) -> str:
    route = "content" if target in VARIANTS else target
    if route == "content" and target != "video":
        query = {"variant": target, **query}
    url = f"{base_url(request)}/v1/videos/{video_id}/{route}"
    return f"{url}?{urlencode(query)}" if query else url
