"""Name the files that clients download: words of the prompt, the end of the video's id, and the file's type."""

import re
from urllib.parse import quote

from aiprod_components.values import AUDIO_TYPES
from aiprod_components.words import words_in

LONGEST_WORDS, ID_DIGITS = 40, 6
# file extensions of audio types; other types use their subtype
EXTENSIONS = {media_type: extension for extension, media_type in AUDIO_TYPES.items()}


def name_file(prompt: str, *, video_id: str, variant: str, media_type: str) -> str:
    """Return a name such as `a-red-ball-3f2a91.mp4`, or `a-red-ball-3f2a91-thumbnail.webp`."""
    words = "-".join(words_in(prompt.lower()))[:LONGEST_WORDS].strip("-") or "video"
    return with_extension(f"{words}-{video_id[-ID_DIGITS:]}{'' if variant == 'video' else f'-{variant}'}", media_type)


def with_extension(name: str, media_type: str) -> str:
    kind = media_type.partition(";")[0]
    return f"{name}.{EXTENSIONS.get(kind, kind.rpartition('/')[2])}"


def describe_name(name: str) -> str:
    """Return the `content-disposition` header (RFC 6266): shown in the browser, saved under this name.

    Clients that know ASCII only, such as curl, get the name without its other letters.
    """
    if name.isascii():
        return f'inline; filename="{name}"'
    plain = re.sub(r"-+", "-", "".join(letter for letter in name if letter.isascii())).strip("-")
    return f"inline; filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}"
