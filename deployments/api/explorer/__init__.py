"""Serve /docs, a page for reading the OpenAPI document and trying its routes. Its scripts are vendored, and load nothing remote."""

from collections.abc import Sequence
from pathlib import Path

from fastapi import FastAPI

from deployments.api.http.static_files import add_page

STATIC = Path(__file__).parent / "static"


def mount(app: FastAPI, *, video_origins: Sequence[str] = ()) -> None:
    """Add the page to an application. `video_origins` are other origins that videos are redirected to, such as a bucket's."""
    # The page's Content-Security-Policy header, by directive.
    policy = {
        "default-src": "'none'",
        "script-src": "'self'",
        "style-src": "'self' 'unsafe-inline'",  # the explorer's templates have style attributes
        "img-src": "'self' data: blob:",
        "media-src": "'self' blob:",
        "connect-src": ("'self'", *video_origins),
        "base-uri": "'none'",
        "form-action": "'none'",
        "frame-ancestors": "'none'",
    }
    add_page(app, STATIC, page_path="/docs", files_path="/docs", policy=policy)
