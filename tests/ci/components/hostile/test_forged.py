"""Forged, damaged and foreign files are refused or decoded, within limits of time and memory."""

import random
import resource
from pathlib import Path

import pytest

from aiprod_components.media.sandbox.client import CHECK_LIMITS, Limits
from tests.support.components.hostile.forged_images import IMAGES, OTHERS, PNGS, Forgeries, drawn
from tests.support.components.hostile.forged_videos import VIDEOS, film, noise
from tests.support.components.hostile.sandbox_verdicts import AS_FOOTAGE, AS_IMAGE, read, verdict, verdicts

BATCH = Limits(cpu_seconds=30, wall_seconds=100.0)
TRIALS = 100
# First bytes that some demuxer or decoder accepts.
MAGIC = {
    "PNG": b"\x89PNG\r\n\x1a\n",
    "PNG's header": drawn("PNG")[:33],
    "JPEG": b"\xff\xd8\xff\xe0\0\x10JFIF\0",
    "WebP": b"RIFF\xff\xff\0\0WEBPVP8 ",
    "lossless WebP": b"RIFF\xff\xff\0\0WEBPVP8L",
    "extended WebP": b"RIFF\xff\xff\0\0WEBPVP8X",
    "GIF": b"GIF89a",
    "AVIF": drawn("AVIF")[:40],
    "TIFF": b"II*\0",
    "BMP": b"BM",
    "PSD": b"8BPS\0\1",
    "EPS": b"%!PS-Adobe-3.0 EPSF-3.0\n",
    "PDF": b"%PDF-1.7\n",
    "ZIP": b"PK\3\4",
    "mp4": b"\0\0\0\x18ftypisom\0\0\2\0isommp41",
    "mp4's index": b"\0\0\x10\0moov\0\0\0\x6cmvhd",
    "mp4's data": b"\0\0\x10\0mdat",
    "mov": b"\0\0\0\x08wide",
    "Matroska": b"\x1aE\xdf\xa3",
    "webm": b"\x1aE\xdf\xa3\x9fB\x86\x81\1B\xf7\x81\1B\xf2\x81\4B\xf3\x81\x08B\x82\x84webm",
    "AVI": b"RIFF\xff\xff\0\0AVI LIST",
    "MPEG": b"\0\0\1\xba",
    "MPEG transport": b"G\x40\0\x10",
    "Ogg": b"OggS\0\2",
    "FLV": b"FLV\1\5",
    "ASF": b"0&\xb2u\x8ef\xcf\x11\xa6\xd9",
    "playlist": b"#EXTM3U\n",
    "script": b"ffconcat version 1.0\n",
    "nothing": b"",
}
REAL = {
    "PNG": (AS_IMAGE, lambda: drawn("PNG")),
    "JPEG": (AS_IMAGE, lambda: drawn("JPEG")),
    "progressive JPEG": (AS_IMAGE, lambda: drawn("JPEG", progressive=True)),
    "WebP": (AS_IMAGE, lambda: drawn("WEBP")),
    "lossless WebP": (AS_IMAGE, lambda: drawn("WEBP", lossless=True)),
    "AVIF": (AS_IMAGE, lambda: drawn("AVIF")),
    "GIF": (AS_IMAGE, lambda: drawn("GIF")),
    "mp4": (AS_FOOTAGE, noise),
    "mov": (AS_FOOTAGE, lambda: noise("mov")),
    "webm": (AS_FOOTAGE, lambda: noise("webm")),
    "mkv": (AS_FOOTAGE, lambda: noise("mkv")),
}


@pytest.mark.parametrize(("kind", "forged"), [(AS_IMAGE, PNGS), (AS_IMAGE, OTHERS), (AS_FOOTAGE, VIDEOS)])
def test_forged_files_are_refused_or_harmless(kind: str, forged: Forgeries) -> None:
    """One child reads them all, with no more time and memory than it has for the files of one request."""
    refusals = dict(zip(forged, verdicts(kind, [make() for make, _ in forged.values()], limits=CHECK_LIMITS), strict=True))
    assert {name: refusal for name, refusal in refusals.items() if not _is_expected(refusal, forged[name][1])} == {}


def _is_expected(refusal: str | None, reason: str | None) -> bool:
    return refusal is None if reason is None else reason in (refusal or "")


def test_images_are_refused_as_videos_and_videos_as_images() -> None:
    assert all("is not a video" in (said or "") for said in verdicts(AS_FOOTAGE, [make() for make, _ in IMAGES.values()], limits=BATCH))
    assert all("is not an image" in (said or "") for said in verdicts(AS_IMAGE, [make() for make, _ in VIDEOS.values()], limits=BATCH))


@pytest.mark.parametrize("kind", [AS_IMAGE, AS_FOOTAGE])
def test_random_bytes_after_a_valid_magic_number_are_refused(kind: str) -> None:
    source = random.Random(0)
    files = [start + source.randbytes(source.randint(0, 3000)) for start in MAGIC.values() for _ in range(8)]
    assert None not in verdicts(kind, files, limits=BATCH)


@pytest.mark.parametrize("name", REAL)
def test_a_truncated_file_is_refused(name: str) -> None:
    kind, make = REAL[name]
    is_matroska = name in ("webm", "mkv")  # it has no index of its frames, so half a second may be missing unnoticed
    data = noise(name, frames=48) if is_matroska else make()
    cuts = [round(len(data) * share / 60) for share in range(42 if is_matroska else 57)]  # the last few bytes may be unnecessary
    *refused, whole = verdicts(kind, [*(data[:cut] for cut in cuts), data], limits=BATCH)
    assert whole is None and None not in refused


# mov is read as mp4 is, and mkv as webm.
@pytest.mark.parametrize("name", [pytest.param(name, marks=pytest.mark.slow) if name in ("mov", "mkv") else name for name in REAL])
def test_flipped_bits_give_pixels_or_a_refusal(name: str) -> None:
    kind, make = REAL[name]
    data, source = make(), random.Random(name)
    files = [_turned(data, source, count=source.choice([1, 3, 10, 40])) for _ in range(TRIALS)]
    said = verdicts(kind, files, limits=BATCH)
    assert 0 < sum(message is not None for message in said) < TRIALS
    assert read(kind, [data, *files], limits=BATCH) > 0


def _turned(data: bytes, source: random.Random, *, count: int) -> bytes:
    turned = bytearray(data)
    for _ in range(count):
        turned[source.randrange(len(data))] ^= 1 << source.randrange(8)
    return bytes(turned)


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (AS_IMAGE, "a PNG of 8K with one line of it"),
        (AS_IMAGE, "a JPEG of 8K with a corner of it"),
        (AS_IMAGE, "a WebP of 169 million pixels"),
        (AS_IMAGE, "pixels of 100 MB for 64 places"),
        (AS_FOOTAGE, "one frame of 8K"),
        (AS_FOOTAGE, "2 million samples of one byte"),
        (AS_FOOTAGE, "10,000 tracks"),
    ],
)
def test_decompression_bombs_take_memory_only_in_the_child(kind: str, name: str) -> None:
    data = (IMAGES | VIDEOS)[name][0]()
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before, others = _peak(), resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss
    verdict(kind, data)
    assert _peak() - before < 16 << 10
    # This is the largest child of the whole test session so far; ours must not have exceeded its limit.
    assert resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss <= max(others, CHECK_LIMITS.memory_bytes >> 10)


def _peak() -> int:
    """Peak memory of this process in KiB."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0])


def test_the_files_that_forgeries_start_from_are_valid() -> None:
    """Otherwise the refusals above would prove nothing."""
    assert verdicts(AS_FOOTAGE, [film(), film("webm"), noise(), noise("mov"), noise("mkv")]) == [None] * 5
    assert verdicts(AS_IMAGE, [drawn(name) for name in ("PNG", "JPEG", "WEBP", "AVIF", "GIF")]) == [None] * 5
