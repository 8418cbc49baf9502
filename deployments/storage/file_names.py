"""Name the files that clients download. A name consists of the prompt's first words, the end of the video's id, and an extension."""

import re
from urllib.parse import quote

from aiprod_components.values import AUDIO_TYPES, NPY, NPY_TYPE
from aiprod_components.words import words_in

MAX_PROMPT_CHARACTERS = 40  # a name has at most this many characters of the prompt
ID_DIGITS = 6  # a name has this many characters from the end of the video's id
# The file extension of audio and of raw frames. For any other media type, the extension is the subtype: `mp4` for `video/mp4`.
EXTENSIONS = {media_type: extension for extension, media_type in AUDIO_TYPES.items()} | {NPY_TYPE: NPY}


def download_file_name(prompt: str, *, video_id: str, variant: str, media_type: str) -> str:
    """Return a name such as `a-red-ball-3f2a91.mp4`, or `a-red-ball-3f2a91-thumbnail.webp` for the variant "thumbnail"."""
    words = "-".join(words_in(prompt.lower()))[:MAX_PROMPT_CHARACTERS].strip("-") or "video"
    suffix = "" if variant == "video" else f"-{variant}"
    return with_extension(f"{words}-{video_id[-ID_DIGITS:]}{suffix}", media_type)


def with_extension(name: str, media_type: str) -> str:
    bare_type = media_type.partition(";")[0]  # without parameters such as `; charset=utf-8`
    return f"{name}.{EXTENSIONS.get(bare_type, bare_type.rpartition('/')[2])}"


def content_disposition(name: str) -> str:
    """Return the `content-disposition` header (RFC 6266) that shows a file in the browser, and saves it under this name.

    Clients that understand only ASCII, such as curl, get the name with its non-ASCII characters removed.
    """
    if name.isascii():
        return f'inline; filename="{name}"'
    plain = re.sub(r"-+", "-", "".join(letter for letter in name if letter.isascii())).strip("-")
    return f"inline; filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}"
