"""Serve the playground, the web UI: its page at /, and its scripts and styles under /playground/.

The page's headers forbid code from other sites. The API's process serves the page, so the page has the API's address
and needs no cross-origin rules. The playground is an ordinary client of the API, without special rights.
"""

from collections.abc import Sequence
from pathlib import Path

from fastapi import FastAPI

from deployments.api.http.static_files import add_page

STATIC = Path(__file__).parent / "static"


def mount(app: FastAPI, *, video_origins: Sequence[str] = ()) -> None:
    """Add the playground to an application.

    `video_origins` are the origins to which the API redirects video downloads, such as `https://bucket.example`.
    The page may connect only to its own origin and to these.
    """
    # The page's Content-Security-Policy header, by directive.
    policy = {
        "default-src": "'none'",
        "script-src": "'self'",
        "style-src": "'self'",
        "img-src": "'self' data: blob:",
        "media-src": "'self' blob:",
        "connect-src": ("'self'", *video_origins),
        "base-uri": "'none'",
        "form-action": "'none'",
        "frame-ancestors": "'none'",
        "require-trusted-types-for": "'script'",
        "trusted-types": "'none'",
    }
    add_page(app, STATIC, page_path="/", files_path="/playground", policy=policy)
