"""Recognize requests that use a signed link: a URL with a token, which opens a video without an API key."""

import re
from dataclasses import dataclass

from starlette.requests import HTTPConnection

from deployments.api.bearer import bearer_key
from deployments.api.proxies import own_path

LINKED_PATH = re.compile(r"/v1/videos/([^/]+)/(content|stream|events)")
TOKEN_PARAMETER = {
    "name": "token",
    "in": "query",
    "schema": {"type": "string"},
    "description": "The token of a signed link, in place of an API key.",
}


@dataclass(frozen=True)
class SentLink:
    """Holds what a request by link asks for, and its token, which is not verified yet."""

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
