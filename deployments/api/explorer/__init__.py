"""Serve /docs: a page to read the OpenAPI document and to try its routes. It is other people's code, and loads nothing from elsewhere."""

from collections.abc import Sequence
from pathlib import Path

from fastapi import FastAPI

from deployments.api.http.static_files import add_page

STATIC = Path(__file__).parent / "static"


def mount(app: FastAPI, *, video_origins: Sequence[str] = ()) -> None:
    """Add the page to an application. `video_origins`: as for the playground."""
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
    add_page(app, STATIC, at="/docs", files_at="/docs", policy=policy)
