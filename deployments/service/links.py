"""Sign and verify the tokens of links. A link opens one file, stream or event feed of one job without an API key.

A token is `EXPIRES_AT.KEY_ID.SIGNATURE`. Nothing is stored, so any ingress replica can verify it.
KEY_ID names the API key that created the link, so that revoking the key ends the link. It is empty on a server without keys.
"""

import hmac
import math
import re
import time
from typing import Annotated, Literal, TypedDict

from pydantic import BaseModel, Field

from aiprod_components.errors import ExpiredLinkError, InvalidLinkError
from deployments.service.auth import Authenticator, Caller, Link
from deployments.service.documents.videos import CurrentStep, Status, Video

DEFAULT_LIFETIME_SECONDS = 3600  # default lifetime of a link
MAX_LIFETIME_SECONDS = 7 * 86_400  # max lifetime: a week
TOKEN = re.compile(r"([1-9]\d{0,11})\.(\w{0,64})\.[0-9a-f]{64}", re.ASCII)


class LinkFields(BaseModel, extra="forbid"):
    """The body of a request for links. It may be left out."""

    expires_in: int = Field(
        default=DEFAULT_LIFETIME_SECONDS,
        ge=1,
        le=MAX_LIFETIME_SECONDS,
        description="Seconds until the links expire; at most a week.",
    )


class VideoLinks(TypedDict):
    """URLs that need no API key. Each opens one file of a video, its stream or its events."""

    id: Annotated[str, Field(description="The video's id.")]
    object: Literal["video.links"]
    expires_at: Annotated[
        int, Field(description="When the links expire, in Unix time. Deleting the video or revoking the API key ends them earlier.")
    ]
    ends_with_key: Annotated[bool, Field(description="Whether the links expire together with the API key, at `expires_at`.")]
    video: Annotated[str, Field(description="The URL of the finished file: a video, an image or audio.")]
    thumbnail: str
    spritesheet: str
    preview: str
    stream: str
    events: str


class LinkedVideo(TypedDict):
    """The state of a video job, as the events of a link show it."""

    id: str
    status: Status
    progress: int
    queue_position: int | None
    current: CurrentStep | None
    media_type: str | None
    stream_broken: bool
    error_code: str | None


def linked_video(video: Video) -> LinkedVideo:
    """Describe a video for the holder of a signed link.

    All texts are left out: the moderator may still refuse the prompt, and it never checks an enhanced prompt.
    """
    error = video["error"]
    return LinkedVideo(
        id=video["id"],
        status=video["status"],
        progress=video["progress"],
        queue_position=video["queue_position"],
        current=video["current"],
        media_type=video["media_type"],
        stream_broken=video["stream_broken"],
        error_code=None if error is None else error["code"],
    )


def new_link(video_id: str, seconds: int = DEFAULT_LIFETIME_SECONDS, *, caller: Caller) -> Link:
    """Return a link that is valid for at least `seconds`, unless the caller's API key expires earlier."""
    expires_at = math.ceil(time.time()) + seconds
    return Link(video_id, expires_at=min(expires_at, caller.key_expires_at or expires_at))


class LinkSigner:
    """Signs and verifies tokens. A target is a variant of the content, `stream` or `events`."""

    def __init__(self, pepper: bytes, authenticator: Authenticator) -> None:
        self._secret = hmac.digest(pepper, b"link\0", "sha256")
        self._authenticator = authenticator

    def sign(self, link: Link, target: str, *, key_id: str | None) -> str:
        """Return a token. It opens the video only if that belongs to the key's tenant."""
        claims = f"{link.expires_at}.{key_id or ''}"
        signed = ascii([claims, link.video_id, target]).encode()
        return f"{claims}.{hmac.digest(self._secret, signed, 'sha256').hex()}"

    async def verify(self, token: str, video_id: str, target: str) -> Caller:
        """Return the caller that holds a token. Raises InvalidLinkError or RateLimitedError."""
        parts = TOKEN.fullmatch(token)
        if parts is None:
            raise _altered()
        link = Link(video_id, expires_at=int(parts[1]))
        key_id = parts[2] or None
        if not hmac.compare_digest(token, self.sign(link, target, key_id=key_id)):
            raise _altered()
        if link.expires_at <= time.time():
            moment = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(link.expires_at))
            raise ExpiredLinkError(f"the link expired at {moment}; ask for a new one", field="token")
        return await self._authenticator.viewer(link, key_id=key_id)


def _altered() -> InvalidLinkError:
    message = "the link's token does not match its address; use it unchanged, or ask for a new one"
    return InvalidLinkError(message, field="token")
