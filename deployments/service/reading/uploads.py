"""Decode and check the pictures, videos and sounds of a request body.

They come as files of a multipart body or as data URLs. Media behind web URLs or file ids have become one of these
(`media_downloads.py`, `stored_media.py`).
"""

import base64
import re
from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, WithJsonSchema

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.media.uploads import check_media
from aiprod_components.pipelines.field_errors import near_fields
from aiprod_components.pipelines.field_types import FirstFrame, GivenSound, Keyframe, Reference, Strength
from aiprod_components.pipelines.keyframe_interpolation import MOST_KEYFRAMES
from aiprod_components.pipelines.native import MOST_REFERENCES

# A client's field for a medium -> the key of its URL.
URL_KEYS = {
    **dict.fromkeys(("input_reference", "last_frame", "mask"), "image_url"),
    **dict.fromkeys(("reference_video", "mask_video"), "video_url"),
    "sound": "audio_url",
}
LARGE_MEDIA = ("reference_video", "mask_video", "sound")  # they may be too large for a data URL
PICTURE_LISTS = ("keyframes", "reference_images")
URL = re.compile(r"(data|https?):", re.IGNORECASE)
# How files of the kinds that are taken begin, some of them after four bytes of length.
BEGINNINGS = re.compile(rb"\x89PNG|\xff\xd8\xff|RIFF|....ftyp|\x1a\x45\xdf\xa3|ID3|\xff[\xe2-\xff]|fLaC|OggS", re.DOTALL)


def _is_file_in_base64(value: str) -> bool:
    try:
        return BEGINNINGS.match(base64.b64decode(value[:16], validate=True)) is not None
    except ValueError:
        return False


def _read_data_url(value: str) -> str:
    if _is_file_in_base64(value):
        return f"data:application/octet-stream;base64,{value}"
    if not re.match(r"data:[^,]*;base64,", value):
        raise ValueError("must be a data: URL (data:image/png;base64,…), or http(s):// where the server may fetch; or upload the file")
    return value


def unwrap_media(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a body's fields with each medium as an object with its URL, such as {"image_url": URL}.

    Other servers' clients also send the URL alone, or a part of a chat: {"type": "image_url", "image_url": {"url": URL}}.
    """
    media = {name: unwrap_medium(fields[name], key) for name, key in URL_KEYS.items() if name in fields}
    for name in PICTURE_LISTS:
        if isinstance(pictures := fields.get(name), list):
            media[name] = [unwrap_medium(picture, "image_url") for picture in pictures]
    return {**fields, **media}


def unwrap_medium(medium: Any, key: str) -> Any:
    """Return a medium as {`key`: URL}, if it is one in another form."""
    if isinstance(medium, str):
        return {key: medium} if URL.match(medium) or _is_file_in_base64(medium) else medium
    if not isinstance(medium, Mapping):
        return medium
    plain = {name: value for name, value in medium.items() if (name, value) != ("type", key)}
    inner = plain.get(key)
    return {**plain, key: inner["url"]} if isinstance(inner, Mapping) and "url" in inner else plain


def large_media(fields: Mapping[str, Any], *, key: str | None = None) -> dict[str, Any]:
    """Return by field what names a video or a sound: the value of its only key, `key` or its URL's."""
    keys = {name: key or URL_KEYS[name] for name in LARGE_MEDIA if isinstance(fields.get(name), Mapping)}
    return {name: fields[name][own] for name, own in keys.items() if fields[name].keys() == {own}}


DataUrl = Annotated[str, AfterValidator(_read_data_url)]


class _Sent(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class PictureReference(_Sent):
    """A picture as a data URL."""

    image_url: DataUrl = Field(description="data:image/png;base64,… (or JPEG, HEIC, WebP, AVIF, GIF)")


class FootageReference(_Sent):
    """A video as a data URL."""

    video_url: DataUrl = Field(description="data:video/mp4;base64,… (or mov, webm)")


class SoundReference(_Sent):
    """A sound as a data URL."""

    audio_url: DataUrl = Field(description="data:audio/wav;base64,… (or mp3, aac, flac, m4a, ogg, aiff, caf, mp4, webm)")


class SentPicture(_Sent):
    """A picture: as a data URL, or as a file of the same multipart body."""

    image_url: DataUrl | None = Field(default=None, description="data:image/png;base64,… (or JPEG, HEIC, WebP, AVIF, GIF)")
    file: str | None = Field(default=None, description="Name of a file in the same multipart body.")


class SentKeyframe(SentPicture):
    """A picture for one frame of the video: as a data URL, or as a file of the same multipart body."""

    frame: int = Field(ge=0, description="Number of the frame, counted from 0.")
    strength: Strength = Field(default=1.0, description="How closely the frame matches the picture; 1 is as close as the model can.")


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


# A request's media field -> the client's fields for it.
MEDIA: dict[str, dict[str, Any]] = {
    "image": {
        "input_reference": _medium(PictureReference, "image/png", "Picture to use as the first frame."),
        "image_strength": Annotated[Strength, Field(1.0, description="How closely the first frame matches the picture; 1 is exact.")],
    },
    "keyframes": {
        "keyframes": Annotated[
            tuple[SentKeyframe, ...] | None,
            Field(None, min_length=1, max_length=MOST_KEYFRAMES, description="Pictures for single frames, each with the frame's number."),
        ],
    },
    "reference_video": {
        "reference_video": _medium(FootageReference, "video/mp4", "Video to follow."),
        "reference_strength": Annotated[Strength, Field(1.0, description="How closely to follow the video; 1 is closest.")],
    },
    "sound": {"sound": _medium(SoundReference, "audio/wav", "Sound to make the pictures for.")},
    "last_frame": {"last_frame": _medium(PictureReference, "image/png", "Picture to use as the last frame.")},
    "reference_images": {
        "reference_images": Annotated[
            tuple[SentPicture, ...] | None,
            Field(None, max_length=MOST_REFERENCES, description="Pictures of people or things that the video shows."),
        ],
    },
    "mask": {
        "mask": _medium(
            PictureReference, "image/png", "Where reference_video is made anew: white on black, strokes, or a transparent hole."
        )
    },
    "mask_video": {"mask_video": _medium(FootageReference, "video/mp4", "The same for each frame, instead of mask.")},
}


MEDIA_NAMES = frozenset(name for fields in MEDIA.values() for name in fields)
ALSO_FILE_NAMES = ("last_frame", "mask", "mask_video", "reference_images")  # released programs may call a keyframe's file so


class Uploads:
    """The media of one body. `given`: its validated fields; `files`: its files by name."""

    def __init__(self, given: Mapping[str, Any], files: Mapping[str, bytes]) -> None:
        self._given, self._files = given, files
        self._unused = dict(files)

    def read(self) -> dict[str, Any]:
        """Return the request's media fields. Raises InvalidRequestError for invalid media, and for files that no field names.

        The sandbox decodes all media in one visit, after all checks that need no decoding.
        """
        first = self._find("input_reference", strength="image_strength", what="a picture")
        keyframes, others = (self._listed(name) for name in PICTURE_LISTS)
        videos = self._find("reference_video", strength="reference_strength", what="a video") | self._find("mask_video")
        listed = {at: data for at, (data, _) in (keyframes | others).items()}
        pictures, sound = first | listed | self._find("last_frame") | self._find("mask"), self._find("sound")
        if self._unused:
            name = next(iter(self._unused))
            files = f"the files are {', '.join(URL_KEYS)} and those that {' and '.join(PICTURE_LISTS)} name"
            way_out = f"did you mean {near}?" if (near := near_fields(name, list(URL_KEYS))) else files
            raise InvalidRequestError(f"{name} is not a file of a request: {way_out}", field=name)
        media = check_media(pictures=pictures, footage=videos, sounds=sound)
        checked = {**media.pictures, **media.footage}
        fields: dict[str, Any] = {name: checked[name] for name in ("last_frame", "mask", "mask_video") if name in checked}
        if others:
            fields["reference_images"] = tuple(media.pictures[at] for at in others)
        if (picture := media.pictures.get("input_reference")) is not None:
            fields["image"] = FirstFrame(picture=picture, strength=self._given.get("image_strength", 1.0))
        if keyframes:
            frames = (Keyframe(picture=media.pictures[at], frame=sent.frame, strength=sent.strength) for at, (_, sent) in keyframes.items())
            fields["keyframes"] = tuple(frames)
        if (footage := media.footage.get("reference_video")) is not None:
            fields["reference_video"] = Reference(footage=footage, strength=self._given.get("reference_strength", 1.0))
        if (heard := media.sounds.get("sound")) is not None:
            fields["sound"] = GivenSound(sound=heard)
        return fields

    def _find(self, name: str, *, strength: str = "", what: str = "") -> dict[str, bytes]:
        """Return the file or the decoded data URL of a field, if it has one."""
        sent, url = self._given.get(name), URL_KEYS[name]
        data = self._unused.pop(name, None) if sent is None else _decode(getattr(sent, url), field=f"{name}.{url}")
        if data is None and strength in self._given:
            raise InvalidRequestError(f"{strength} needs {what}; send {name} too", field=strength)
        return {} if data is None else {name: data}

    def _listed(self, name: str) -> dict[str, tuple[bytes, Any]]:
        """Return the pictures of a list by their places in the body, each with what was sent for it."""
        sent = {f"{name}.{index}": each for index, each in enumerate(self._given.get(name) or ())}
        return {at: (self._listed_bytes(each, at=at), each) for at, each in sent.items()}

    def _listed_bytes(self, sent: SentPicture, *, at: str) -> bytes:
        if sent.image_url is not None and sent.file is None:
            return _decode(sent.image_url, field=f"{at}.image_url")
        if sent.file is not None and sent.image_url is None:
            return self._file(sent.file, field=f"{at}.file")
        raise InvalidRequestError(f"{at} must have either image_url or file", field=at)

    def _file(self, name: str, *, field: str) -> bytes:
        """Return the file that a field names. Several fields may name the same file."""
        if name in MEDIA_NAMES and name not in ALSO_FILE_NAMES:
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
