"""Recognize requests that use a signed link: a URL with a token, which opens a video without an API key."""

import re
from dataclasses import dataclass

from starlette.requests import HTTPConnection

from deployments.api.bearer import bearer_key
from deployments.api.proxies import path_without_prefix

LINKED_PATH = re.compile(r"/v1/videos/([^/]+)/(content|stream|events)")  # the routes that accept a signed link
# The OpenAPI description of the query parameter `token`.
TOKEN_PARAMETER = {
    "name": "token",
    "in": "query",
    "schema": {"type": "string"},
    "description": "The token of a signed link, in place of an API key.",
}


@dataclass(frozen=True)
class SentLink:
    """Holds a signed link as a client sent it. The token has not been verified yet."""

    video_id: str
    target: str  # what the link opens: `stream`, `events`, or a variant of the content such as `video` or `thumbnail`
    token: str


def read_link(request: HTTPConnection) -> SentLink | None:
    """Return the signed link that a request uses, or None if it uses none.

    A request that has both a token and an API key does not count as using a link.
    """
    path = LINKED_PATH.fullmatch(path_without_prefix(request.scope))
    if path is None or "token" not in request.query_params:
        return None
    if bearer_key(request.headers.get("authorization")):
        return None
    video_id, route = path.groups()
    target = request.query_params.get("variant", "video") if route == "content" else route
    # Some email services append their own parameters after a second question mark, or add a second `token`. Ignore both.
    token = request.query_params.getlist("token")[0].partition("?")[0]
    return SentLink(video_id, target, token)
