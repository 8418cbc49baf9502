"""Decode and check the images, videos and audio of a request body.

Each such input is called a medium. It arrives as a file of a multipart body, or as a data URL. Web URLs and file ids have
already been converted to one of these two forms, by `media_downloads.py` and `stored_media.py`.
"""

import base64
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, WithJsonSchema

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.media.uploads import check_media
from aiprod_components.pipelines.keyframe_interpolation import MAX_KEYFRAMES
from aiprod_components.pipelines.native import MAX_REFERENCES
from aiprod_components.pipelines.request.field_errors import near_fields
from aiprod_components.pipelines.request.field_types import FirstFrame, GivenAudio, Keyframe, Reference, Strength
from deployments.service.parsing.body import Body

# In a body, a medium is an object with a URL, as in "last_frame": {"image_url": "data:…"}.
# This table gives the key of the URL for each field that holds one medium.
URL_KEYS = {
    **dict.fromkeys(("input_reference", "last_frame", "mask"), "image_url"),
    **dict.fromkeys(("reference_video", "mask_video"), "video_url"),
    "sound": "audio_url",
}
# The same for each field that holds a list of media.
LIST_URL_KEYS = {
    "keyframes": "image_url",
    "reference_images": "image_url",
    "reference_videos": "video_url",
    "reference_sounds": "audio_url",
}
# The video and audio fields, whose content may be too large for a data URL.
LARGE_MEDIA = tuple(name for name, key in (URL_KEYS | LIST_URL_KEYS).items() if key != "image_url")
VIDEO_ID = re.compile(r"(video_[0-9a-f]{32})(/last_frame)?")  # names a video, or its last frame, as a file
URL = re.compile(r"(data|https?):", re.IGNORECASE)
# The magic bytes of the accepted formats: PNG, JPEG, WebP or WAV, MP4, WebM, MP3 (two forms), FLAC and Ogg.
MAGIC_BYTES = re.compile(rb"\x89PNG|\xff\xd8\xff|RIFF|....ftyp|\x1a\x45\xdf\xa3|ID3|\xff[\xe2-\xff]|fLaC|OggS", re.DOTALL)


def _is_file_in_base64(value: str) -> bool:
    """Return whether a string is the Base64 of a file in an accepted format. 16 characters cover the magic bytes."""
    try:
        return MAGIC_BYTES.match(base64.b64decode(value[:16], validate=True)) is not None
    except ValueError:
        return False


def _read_data_url(value: str) -> str:
    """Validate a data URL. A file in bare Base64 is accepted too, and turned into a data URL."""
    if _is_file_in_base64(value):
        return f"data:application/octet-stream;base64,{value}"
    if not re.match(r"data:[^,]*;base64,", value):
        raise ValueError("must be a data: URL (data:image/png;base64,…), or http(s):// where the server may fetch; or upload the file")
    return value


def unwrap_media(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a body's fields with each medium as an object with its URL, such as {"image_url": URL}.

    Clients of other servers may send the URL alone, or a chat message part: {"type": "image_url", "image_url": {"url": URL}}.
    """
    media = {name: unwrap_medium(fields[name], key) for name, key in URL_KEYS.items() if name in fields}
    for name, key in LIST_URL_KEYS.items():
        if isinstance(listed := fields.get(name), list):
            media[name] = [unwrap_medium(each, key) for each in listed]
    return {**fields, **media}


def unwrap_medium(medium: Any, key: str) -> Any:
    """Return a medium as {`key`: URL}, if it is one in another form."""
    if isinstance(medium, str) and VIDEO_ID.fullmatch(medium):
        return {"file_id": medium}
    if isinstance(medium, str):
        return {key: medium} if URL.match(medium) or _is_file_in_base64(medium) else medium
    if not isinstance(medium, Mapping):
        return medium
    plain = {name: value for name, value in medium.items() if (name, value) != ("type", key)}
    inner = plain.get(key)
    return {**plain, key: inner["url"]} if isinstance(inner, Mapping) and "url" in inner else plain


def media_by_path(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a body's media by their paths, such as `sound` or `keyframes.0`."""
    media = {name: fields[name] for name in URL_KEYS if name in fields}
    for name in LIST_URL_KEYS:
        if isinstance(listed := fields.get(name), list):
            media |= {f"{name}.{index}": each for index, each in enumerate(listed)}
    return media


def large_media(fields: Mapping[str, Any], *, key: str | None = None) -> dict[str, Any]:
    """Return what names each video or audio file, by its path: the value of its only key, `key` or its URL's."""
    found: dict[str, Any] = {}
    for at, medium in media_by_path(fields).items():
        name = at.partition(".")[0]
        own = key or (URL_KEYS | LIST_URL_KEYS)[name]
        if name in LARGE_MEDIA and isinstance(medium, Mapping) and list(medium) == [own]:
            found[at] = medium[own]
    return found


def with_large_files(body: Body, files: Mapping[str, bytes]) -> Body:
    """Return the body with files at these paths. A list names each by its path. Raises InvalidRequestError."""
    lists: dict[str, Any] = {}
    for name in LIST_URL_KEYS:
        if isinstance(listed := body.fields.get(name), list):
            by_path = {f"{name}.{index}": item for index, item in enumerate(listed)}
            lists[name] = [{"file": path} if path in files else item for path, item in by_path.items()]
    return replace(body, fields=body.fields | lists).with_files(files)


DataUrl = Annotated[str, AfterValidator(_read_data_url)]


class _Sent(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class ImageReference(_Sent):
    """An image as a data URL."""

    image_url: DataUrl = Field(description="data:image/png;base64,… (or JPEG, HEIC, WebP, AVIF, GIF)")


class FootageReference(_Sent):
    """A video as a data URL."""

    video_url: DataUrl = Field(description="data:video/mp4;base64,… (or mov, webm)")


class AudioReference(_Sent):
    """Audio as a data URL."""

    audio_url: DataUrl = Field(description="data:audio/wav;base64,… (or mp3, aac, flac, m4a, ogg, aiff, caf, mp4, webm)")


class SentImage(_Sent):
    """An image: as a data URL, or as a file of the same multipart body."""

    image_url: DataUrl | None = Field(default=None, description="data:image/png;base64,… (or JPEG, HEIC, WebP, AVIF, GIF)")
    file: str | None = Field(default=None, description="Name of a file in the same multipart body.")


class SentFootage(_Sent):
    """A video: as a data URL, or as a file of the same multipart body."""

    video_url: DataUrl | None = Field(default=None, description=FootageReference.model_fields["video_url"].description)
    file: str | None = Field(default=None, description="Name of a file in the same multipart body.")


class SentAudio(_Sent):
    """Audio: as a data URL, or as a file of the same multipart body."""

    audio_url: DataUrl | None = Field(default=None, description=AudioReference.model_fields["audio_url"].description)
    file: str | None = Field(default=None, description="Name of a file in the same multipart body.")


class SentKeyframe(SentImage):
    """An image for one frame of the video: as a data URL, or as a file of the same multipart body."""

    frame: int = Field(ge=0, description="Number of the frame, counted from 0.")
    strength: Strength = Field(default=1.0, description="How closely the frame matches the image; 1 is as close as the model can.")


UPLOAD = {"type": "string", "format": "binary", "description": "The file, in a multipart body."}


def _medium(reference: type[_Sent], kind: str, description: str) -> Any:
    """Return the type of a field that holds an object with a URL, or is a file of the multipart body."""
    (url,) = reference.model_fields

    def check(value: Any) -> Any:
        if isinstance(value, str | bytes | int | float | list):
            raise ValueError(f'must be {{"{url}": "data:{kind};base64,…"}}, or a file in a multipart body')
        return value

    schema = {"anyOf": [reference.model_json_schema(), UPLOAD]}  # without references, so that it is complete wherever it is used
    return Annotated[reference | None, BeforeValidator(check), WithJsonSchema(schema), Field(None, description=description)]


def _references(name: str, sent: type[_Sent], description: str) -> dict[str, Any]:
    return {name: Annotated[tuple[sent, ...] | None, Field(None, max_length=MAX_REFERENCES[name], description=description)]}


# The client's fields for each media field of a request.
MEDIA: dict[str, dict[str, Any]] = {
    "image": {
        "input_reference": _medium(ImageReference, "image/png", "Image to use as the first frame."),
        "image_strength": Annotated[Strength, Field(1.0, description="How closely the first frame matches the image; 1 is closest.")],
    },
    "keyframes": {
        "keyframes": Annotated[
            tuple[SentKeyframe, ...] | None,
            Field(None, min_length=1, max_length=MAX_KEYFRAMES, description="Images for single frames, each with the frame's number."),
        ],
    },
    "reference_video": {
        "reference_video": _medium(FootageReference, "video/mp4", "Video to follow."),
        "reference_strength": Annotated[Strength, Field(1.0, description="How closely to follow the video; 1 is closest.")],
    },
    "sound": {"sound": _medium(AudioReference, "audio/wav", "Audio to make the video for.")},
    "last_frame": {"last_frame": _medium(ImageReference, "image/png", "Image to use as the last frame.")},
    "reference_images": _references("reference_images", SentImage, "Images of people or things that the video shows."),
    "reference_videos": _references("reference_videos", SentFootage, "Videos whose subjects, motion or audio the video takes up."),
    "reference_sounds": _references("reference_sounds", SentAudio, "Voices or music that the video's audio takes up."),
    "mask": {
        "mask": _medium(ImageReference, "image/png", "Where reference_video is made anew: white on black, strokes, or a transparent hole.")
    },
    "mask_video": {"mask_video": _medium(FootageReference, "video/mp4", "The same for each frame, instead of mask.")},
}


MEDIA_NAMES = frozenset(name for fields in MEDIA.values() for name in fields)


def _way_to_send(name: str) -> str:
    """Return the way out for a file that no field names."""
    if name in MAX_REFERENCES:
        return f'it is a list, which names its files; call the file "first", and send {name}=[{{"file": "first"}}]'
    if near := near_fields(name, list(URL_KEYS)):
        return f"did you mean {near}?"
    return f"the files are {', '.join(URL_KEYS)} and those that {', '.join(LIST_URL_KEYS)} name"


class Uploads:
    """The media of one body. `given` are its validated fields."""

    def __init__(self, given: Mapping[str, Any], body: Body) -> None:
        self._given = given
        self._files = body.files
        self._unused = dict(body.files)
        self._placeholders = body.placeholders

    def read(self) -> dict[str, Any]:
        """Return the request's media fields. Raises InvalidRequestError for invalid media, and for files that no field names.

        The sandbox decodes all media in one visit, after all checks that need no decoding.
        """
        first = self._find("input_reference", strength="image_strength", what="an image")
        lists = {name: self._listed(name) for name in LIST_URL_KEYS}
        videos = self._find("reference_video", strength="reference_strength", what="a video") | self._find("mask_video")
        videos |= lists["reference_videos"]
        images = first | lists["keyframes"] | lists["reference_images"] | self._find("last_frame") | self._find("mask")
        audios = self._find("sound") | lists["reference_sounds"]
        if self._unused:
            name = next(iter(self._unused))
            raise InvalidRequestError(f"{name} is not a file of a request: {_way_to_send(name)}", field=name)
        checked = self._check(images=images, footage=videos, audio=audios)
        fields: dict[str, Any] = {name: checked[name] for name in ("last_frame", "mask", "mask_video") if name in checked}
        fields |= {name: tuple(checked[at] for at in lists[name]) for name in MAX_REFERENCES if lists[name]}
        if (image := checked.get("input_reference")) is not None:
            fields["image"] = FirstFrame(picture=image, strength=self._given.get("image_strength", 1.0))
        if lists["keyframes"]:
            keyframes = zip(lists["keyframes"], self._given["keyframes"], strict=True)
            frames = (Keyframe(picture=checked[at], frame=sent.frame, strength=sent.strength) for at, sent in keyframes)
            fields["keyframes"] = tuple(frames)
        if (footage := checked.get("reference_video")) is not None:
            fields["reference_video"] = Reference(footage=footage, strength=self._given.get("reference_strength", 1.0))
        if (heard := checked.get("sound")) is not None:
            fields["sound"] = GivenAudio(sound=heard)
        return fields

    def _check(self, **sent: Mapping[str, bytes]) -> dict[str, Any]:
        """Return the checked media by their paths. A placeholder has no content to check."""
        awaited = {at: self._placeholders[data] for files in sent.values() for at, data in files.items() if data in self._placeholders}
        media = check_media(**{kind: {at: data for at, data in files.items() if at not in awaited} for kind, files in sent.items()})
        return {**awaited, **media.images, **media.footage, **media.audio}

    def _find(self, name: str, *, strength: str = "", what: str = "") -> dict[str, bytes]:
        """Return the file or the decoded data URL of a field, if it has one."""
        sent = self._given.get(name)
        url = URL_KEYS[name]
        data = self._unused.pop(name, None) if sent is None else _decode(getattr(sent, url), field=f"{name}.{url}")
        if data is None and strength in self._given:
            raise InvalidRequestError(f"{strength} needs {what}; send {name} too", field=strength)
        return {} if data is None else {name: data}

    def _listed(self, name: str) -> dict[str, bytes]:
        """Return the media of a list by their paths in the body."""
        sent = {f"{name}.{index}": each for index, each in enumerate(self._given.get(name) or ())}
        return {at: self._listed_bytes(each, LIST_URL_KEYS[name], at=at) for at, each in sent.items()}

    def _listed_bytes(self, sent: SentImage | SentFootage | SentAudio, key: str, *, at: str) -> bytes:
        url = getattr(sent, key)
        if url is not None and sent.file is None:
            return _decode(url, field=f"{at}.{key}")
        if sent.file is not None and url is None:
            return self._file(sent.file, field=f"{at}.file")
        raise InvalidRequestError(f"{at} must have either {key} or file", field=at)

    def _file(self, name: str, *, field: str) -> bytes:
        """Return the file that a field names. Several fields may name the same file."""
        if name in MEDIA_NAMES and name not in LIST_URL_KEYS:  # the file would fill that field too
            raise InvalidRequestError(f"{field} names {name}, which is a field itself; give the file another name", field=field)
        if name not in self._files:
            raise InvalidRequestError(f"{field} names {shown(name)}, but the body has no file of that name", field=field)
        self._unused.pop(name, None)
        return self._files[name]


def _decode(url: str, *, field: str) -> bytes:
    try:
        return base64.b64decode("".join(url.partition(",")[2].split()), validate=True)
    except ValueError as error:
        raise InvalidRequestError(f"{field} is not base64 ({error}); encode the file's bytes again", field=field) from error
