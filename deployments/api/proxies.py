"""Support reverse proxies: build URLs with the server's public address, and handle a path prefix in that address.

For example, clients may reach the server at https://example.com/video, whose prefix is /video.
The public address is the setting `public_url`. Without that setting, it comes from the proxy's `Forwarded` or
`X-Forwarded-*` headers. Any client can forge these headers. So they affect only the URLs in the response to that
client, and never grant access.
"""

import re
from urllib.parse import quote, urlsplit

from starlette.datastructures import Headers
from starlette.requests import HTTPConnection
from starlette.responses import RedirectResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from deployments.config.settings import HOST_PATTERN, PREFIX_PATTERN

PUBLIC_URL = "aiprod.public_url"  # key of the public URL in a request's ASGI scope
# The pattern that each forwarded value must match. Other values are ignored.
FORWARDED_PATTERNS = {"proto": re.compile("https?"), "host": re.compile(HOST_PATTERN), "prefix": re.compile(PREFIX_PATTERN)}


class PathPrefix:
    """Sets each request's `root_path` to the path prefix of the public address (ASGI middleware)."""

    def __init__(self, app: ASGIApp, public_url: str | None) -> None:
        self._app = app
        self._public_url = public_url

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        prefix, path = self._split(scope)
        # In ASGI, `path` includes `root_path`. So the prefix is put in front, even if the proxy has stripped it.
        scope = {**scope, "root_path": prefix, "path": prefix + path, PUBLIC_URL: self._public_url}
        await self._app(scope, receive, send)

    def _split(self, scope: Scope) -> tuple[str, str]:
        """Return the prefix and the rest of the path, such as ("/video", "/v1/models")."""
        path = path_without_prefix(scope)
        if self._public_url is None:
            return _forwarded(Headers(scope=scope), "prefix") or scope.get("root_path", ""), path
        prefix = urlsplit(self._public_url).path
        if f"{path}/".startswith(f"{prefix}/"):  # some load balancers cannot strip the prefix, so strip it here
            return prefix, path.removeprefix(prefix)
        return prefix, path


class SlashRedirects:
    """Corrects trailing slashes by redirects (ASGI middleware).

    /v1/models/ is redirected to /v1/models. A path that is only the prefix, such as /video, is redirected to /video/.

    The redirects are relative. FastAPI's own redirects are absolute, and would name the host behind the proxy.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        location = _corrected_path(scope) if scope["type"] == "http" else None
        if location is None:
            await self._app(scope, receive, send)
            return
        if query := scope["query_string"].decode("latin-1"):
            location = f"{location}?{query}"
        await RedirectResponse(location)(scope, receive, send)


def path_without_prefix(scope: Scope) -> str:
    """Return a request's path without the prefix."""
    return scope["path"].removeprefix(scope.get("root_path", ""))


def base_url(request: HTTPConnection) -> str:
    """Return the server's URL as this client reaches it, without a slash at its end."""
    if public_url := request.scope[PUBLIC_URL]:
        return public_url
    scheme = _forwarded(request.headers, "proto") or request.url.scheme
    host = _forwarded(request.headers, "host") or request.url.netloc
    return f"{scheme}://{host}{request.scope['root_path']}"


def _forwarded(headers: Headers, name: str) -> str | None:
    """Return what the outermost proxy says in `X-Forwarded-NAME` or `Forwarded`, if it is valid."""
    value = headers.get(f"x-forwarded-{name}", "").partition(",")[0]
    for pair in headers.get("forwarded", "").partition(",")[0].split(";"):
        key, _, given = pair.partition("=")
        if not value and key.strip().lower() == name:
            value = given
    value = value.strip(' "').rstrip("/")
    return value if FORWARDED_PATTERNS[name].fullmatch(value) else None


def _corrected_path(scope: Scope) -> str | None:
    path = path_without_prefix(scope)
    name = quote(scope["path"].rstrip("/").rpartition("/")[2])
    if not path:
        return f"./{name}/"
    slashes = len(path) - len(path.rstrip("/"))
    return "../" * slashes + name if 0 < slashes < len(path) else None
