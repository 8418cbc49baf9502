"""Serve the playground, the web UI: its page at /, and its scripts and styles under /playground/.

Its headers forbid code from other sites. It is served by the API's process, so it shares the API's address and needs no
cross-origin rules. It has no more rights than any client.
"""

from collections.abc import Sequence
from pathlib import Path

from fastapi import FastAPI

from deployments.api.http.static_files import add_page

STATIC = Path(__file__).parent / "static"


def mount(app: FastAPI, *, video_origins: Sequence[str] = ()) -> None:
    """Add the playground to an application.

    `video_origins`: other origins that videos are redirected to, such as a bucket's (`https://bucket.example`). The page may connect to no
    others.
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
