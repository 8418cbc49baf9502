"""Strip the metadata from an image file, and extract its orientation and colour profile.

Image decoders reject a whole file if they cannot parse its metadata. So the decoder gets the file without metadata, and
this module reads the metadata itself, ignoring whatever is damaged. Uploads are not trusted, so this module runs in the
sandbox, a child process without rights.
"""

import io
import re
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from PIL import ExifTags, Image

from aiprod_components.media.readers.boxes import find_boxes, walk_boxes
from aiprod_components.media.readers.colour_tags import profile_of
from aiprod_components.media.readers.jpeg_segments import JPEG_START, SCAN, walk_segments

# The max bytes that a compressed colour profile or text may expand to. A JPEG cannot hold a larger profile either.
MAX_INFLATED = 16_000_000
XMP_ORIENTATION = re.compile(rb'tiff:Orientation(?:="|>)([1-8])')
UPRIGHT = 1  # the EXIF orientation that needs no rotation

PNG_START = b"\x89PNG\r\n\x1a\n"  # the file's signature
PNG_PIXELS = (b"IHDR", b"PLTE", b"tRNS", b"IDAT")  # the types of the chunks that the decoder needs
PNG_END = b"\0\0\0\0IEND\xaeB`\x82"  # the whole final chunk
PNG_METADATA = (b"eXIf", b"cICP", b"iCCP", b"acTL")  # the chunks for EXIF, colour space, ICC profile and animation
PNG_TEXTS = (b"tEXt", b"zTXt", b"iTXt")  # the text chunks; each begins with a keyword
# The keywords of the text chunks that are read here.
XMP_TEXT = b"XML:com.adobe.xmp"
EXIF_TEXT = b"Raw profile type exif"  # ImageMagick writes EXIF under this keyword, in hexadecimal

JPEG_METADATA = (*range(0xE0, 0xF0), 0xFE)  # markers of the APPn segments and of a comment
JPEG_COLOUR_MODEL = re.compile(rb"JFIF\0.{9}|Adobe.{7}", re.DOTALL)  # the two APPn segments that the decoder needs
# The prefixes of the APPn segments that are read here.
JPEG_EXIF = b"Exif\0\0"
JPEG_XMP = b"http://ns.adobe.com/xap/1.0/\0"
JPEG_PROFILE = b"ICC_PROFILE\0"

WEBP_START = re.compile(rb"RIFF.{4}WEBP", re.DOTALL)
WEBP_METADATA = (b"EXIF", b"XMP ", b"ICCP")

HEIF_START = re.compile(rb".{4}ftyp", re.DOTALL)  # AVIF too
# A HEIF file stores EXIF and XMP ("mime") as items of these types, which are hidden from the decoder. The orientation
# is not stored as an item, so the decoder still sees it.
HEIF_METADATA = (b"Exif", b"mime")
VERSION_BYTES = 4  # a HEIF file consists of "boxes", and many boxes begin with this many bytes of version and flags


class Metadata(NamedTuple):
    """An image file's metadata. `profile` is an ICC profile."""

    exif: bytes = b""
    xmp: bytes = b""
    profile: bytes | None = None
    is_animated: bool = False


def split_metadata(data: bytes) -> tuple[bytes, Metadata]:
    """Return the image file without its metadata, and the metadata. A file of an unknown format is returned unchanged."""
    # SPLITTERS pairs the first bytes of each format with the function that splits such a file.
    split = next((split for start, split in SPLITTERS if start.match(data)), None)
    return (data, Metadata()) if split is None else split(data)


def orientation_of(*, exif: bytes, xmp: bytes) -> int:
    """Return the image's EXIF orientation, from 1 to 8."""
    with suppress(Exception):  # Pillow's parser raises all kinds of exceptions
        tags = Image.Exif()
        tags.load(exif)
        return int(tags[ExifTags.Base.Orientation])
    found = XMP_ORIENTATION.search(xmp)
    return int(found[1]) if found else UPRIGHT


def _split_png(data: bytes) -> tuple[bytes, Metadata]:
    bare = bytearray(PNG_START)
    found: dict[bytes, tuple[bytes, bytes]] = {}  # by a chunk's type or a text's keyword: that type, and the content
    end = PNG_END
    for kind, chunk in _walk_png(data):
        if kind in PNG_PIXELS:
            bare += chunk
            if len(chunk) < 12 + int.from_bytes(chunk[:4]):
                end = b""  # the decoder would take it for the pixels that were cut off
        elif zlib.crc32(chunk[4:-4]) == int.from_bytes(chunk[-4:]):
            content = chunk[8:-4]
            name = content.partition(b"\0")[0] if kind in PNG_TEXTS else kind
            if name in (XMP_TEXT, EXIF_TEXT) or kind in PNG_METADATA:
                found.setdefault(name, (kind, content))

    def read(name: bytes) -> bytes:
        return _unpack_png(*found[name]) if name in found else b""

    exif = read(b"eXIf") or _from_hexadecimal(read(EXIF_TEXT))
    tags = read(b"cICP")  # they outrank a profile
    profile = profile_of(tags[0], tags[1]) if len(tags) == 4 else read(b"iCCP")
    return bytes(bare) + end, Metadata(exif, read(XMP_TEXT), profile, is_animated=int.from_bytes(read(b"acTL")[:4]) > 1)


def _walk_png(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the type of each chunk before the last, and all of its bytes."""
    at = len(PNG_START)
    while (kind := data[at + 4 : at + 8]) not in (b"", b"IEND"):
        end = at + 12 + int.from_bytes(data[at : at + 4])
        yield kind, data[at:end]
        at = end


def _unpack_png(kind: bytes, content: bytes) -> bytes:
    """Return what a chunk holds, without its name and uncompressed."""
    if kind not in (*PNG_TEXTS, b"iCCP"):
        return content
    rest = content.partition(b"\0")[2]
    if kind == b"iTXt":
        text = rest[2:].split(b"\0", 2)[-1]  # after its language and its translated name
        return _inflate(text) if rest.startswith(b"\1") else text
    return rest if kind == b"tEXt" else _inflate(rest[1:])


def _inflate(packed: bytes) -> bytes:
    """Decompress; what is damaged or too large becomes nothing."""
    inflater = zlib.decompressobj()
    try:
        plain = inflater.decompress(packed, MAX_INFLATED)
    except zlib.error:
        return b""
    return plain if inflater.eof else b""


def _from_hexadecimal(text: bytes) -> bytes:
    try:
        return bytes.fromhex(text.split(b"\n", 3)[-1].decode())
    except ValueError:
        return b""


def _split_jpeg(data: bytes) -> tuple[bytes, Metadata]:
    bare = bytearray()
    at = 0
    exif = b""
    xmp = b""
    pieces = dict[bytes, bytes]()
    for marker, begin, end, content in walk_segments(data):
        if marker == SCAN:
            break
        if marker not in JPEG_METADATA or JPEG_COLOUR_MODEL.match(content):
            continue
        bare += data[at:begin]
        at = max(end, begin + 4)
        if content.startswith(JPEG_EXIF):
            exif = exif or content
        elif content.startswith(JPEG_XMP):
            xmp = xmp or content
        elif content.startswith(JPEG_PROFILE):
            numbered = content.removeprefix(JPEG_PROFILE)
            pieces.setdefault(numbered[:1], numbered[2:])
    return bytes(bare) + data[at:], Metadata(exif, xmp, b"".join(pieces[number] for number in sorted(pieces)))


def _split_webp(data: bytes) -> tuple[bytes, Metadata]:
    bare = bytearray(b"WEBP")
    found = dict[bytes, bytes]()
    at = 12
    end = min(8 + int.from_bytes(data[4:8], "little"), len(data))
    while at + 8 <= end:
        kind = data[at : at + 4]
        size = int.from_bytes(data[at + 4 : at + 8], "little")
        after = at + 8 + size + size % 2
        if kind in WEBP_METADATA:
            found.setdefault(kind, data[at + 8 : at + 8 + size])
        else:
            bare += data[at:after]
        at = after
    metadata = Metadata(found.get(b"EXIF", b""), found.get(b"XMP ", b""), found.get(b"ICCP"))
    return b"RIFF" + len(bare).to_bytes(4, "little") + bytes(bare), metadata


def _split_heif(data: bytes) -> tuple[bytes, Metadata]:
    """Give the items of metadata a type that decoders pass over. To remove them would move the pixels."""
    file = io.BytesIO(data)
    bare = bytearray(data)
    begin, end = find_boxes(file, 0, len(data)).get(b"meta", (0, 0))
    boxes = find_boxes(file, begin + VERSION_BYTES, end)
    begin, end = boxes.get(b"iinf", (0, 0))
    count_bytes = 2 if data[begin : begin + 1] == b"\0" else 4
    for _, item, _ in walk_boxes(file, begin + VERSION_BYTES + count_bytes, end):
        at = item + VERSION_BYTES + (4 if data[item : item + 1] == b"\2" else 6)
        if data[at : at + 4] in HEIF_METADATA:
            bare[at : at + 4] = b"skip"
    colours = {content[:4]: content[4:] for kind, content in _primary_properties(data, boxes) if kind == b"colr"}
    profile = colours.get(b"prof") or colours.get(b"rICC")
    if not profile and (tags := colours.get(b"nclx")):
        profile = profile_of(int.from_bytes(tags[:2]), int.from_bytes(tags[2:4]))
    return bytes(bare), Metadata(profile=profile)


def _primary_properties(data: bytes, boxes: dict[bytes, tuple[int, int]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield type and content of the main image's properties. Thumbnails and gain maps have others (ISO/IEC 23008-12)."""
    file = io.BytesIO(data)
    parts = boxes | find_boxes(file, *boxes.get(b"iprp", (0, 0)))
    if not parts.keys() >= {b"pitm", b"ipco", b"ipma"}:
        return
    primary = int.from_bytes(data[slice(*parts[b"pitm"])][VERSION_BYTES:])
    own = _associations(data[slice(*parts[b"ipma"])], item=primary)
    for number, (kind, begin, end) in enumerate(walk_boxes(file, *parts[b"ipco"]), start=1):
        if number in own:
            yield kind, data[begin:end]


def _associations(table: bytes, *, item: int) -> set[int]:
    """Return the numbers of an item's properties, by the content of the box `ipma`."""
    id_bytes = 2 if table[:1] == b"\0" else 4
    width = 1 + int.from_bytes(table[3:4]) % 2
    at = VERSION_BYTES + 4
    while at + id_bytes < len(table):
        first = at + id_bytes + 1
        end = first + width * table[first - 1]
        if int.from_bytes(table[at : at + id_bytes]) == item:
            flag = 1 << (8 * width - 1)  # says that a property is essential
            return {int.from_bytes(table[place : place + width]) % flag for place in range(first, end, width)}
        at = end
    return set()


SPLITTERS: tuple[tuple[re.Pattern[bytes], Callable[[bytes], tuple[bytes, Metadata]]], ...] = (
    (re.compile(re.escape(PNG_START)), _split_png),
    (re.compile(re.escape(JPEG_START)), _split_jpeg),
    (WEBP_START, _split_webp),
    (HEIF_START, _split_heif),
)
