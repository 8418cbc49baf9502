"""Decode each video file once, to find its size, length, cuts and defects, and to take a few thumbnails.

The results, except the thumbnails, are cached by the file's content.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from functools import partial
from itertools import count
from pathlib import Path

import numpy as np
from jaxtyping import UInt8

from aiprod.training.data.buckets import NoBucket, choose_bucket
from aiprod.training.data.cuts import CutFinder
from aiprod.training.data.defects import DefectFinder
from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import InvalidMediaError
from aiprod_components.files.digests import Digests
from aiprod_components.files.presence import exists, is_file
from aiprod_components.media.films import FrameCallback, VideoFileInfo, scan_video_files
from aiprod_components.values import VideoShape

THUMBNAIL_SIDE = 160  # frames are shrunk to thumbnails for the analysis; this is their longer side, in pixels
THUMBNAILS_PER_CLIP = 4  # thumbnails per clip on the contact sheet, an overview image of all clips

Pixels = UInt8[np.ndarray, "h w 3"]


@dataclass(frozen=True)
class Inspection:
    """Holds what decoding a file has found.

    `has_bars` and `is_blank` describe only the file's beginning, up to the length of the longest training clip.
    """

    digest: str  # hash of the file's content
    info: VideoFileInfo  # the file's properties: size, duration, frame rate
    cuts: tuple[float, ...] = ()  # times of the scene cuts, in seconds
    thumbnails: tuple[Pixels, ...] = ()  # for the contact sheet
    has_bars: bool = False  # black bars at the borders
    is_blank: bool = False


def inspect_files(
    videos: Sequence[Path],
    companions: Sequence[Path],
    *,
    buckets: Sequence[VideoShape],
    inspection_cache: Path | None,
    watch: Callable[[float], None],
) -> dict[Path, Inspection | InvalidMediaError]:
    """Inspect each file, and return its Inspection, or the error that says why the file cannot be read.

    - `videos`: the files to train on. Only their inspections have thumbnails.
    - `companions`: the files that go with the videos, such as references and masks.
    - `buckets`: the sizes and lengths that training clips may have.
    - `inspection_cache`: the folder that caches the results.
    - `watch`: is called with the fraction of the work that is done.
    """
    max_seconds = max(map(_bucket_seconds, buckets))
    files = list(dict.fromkeys((*videos, *companions)))
    with ThreadPoolExecutor(usable_cores()) as threads:
        digest_or_error = partial(_digest_of, Digests(inspection_cache))
        digests = dict(zip(files, threads.map(digest_or_error, files), strict=True))
    # Of several files with equal content, only the first is decoded; `reversed` makes the first one win.
    # `videos` come before `companions`, so no video loses its thumbnails. Files that could not be hashed are left out.
    file_by_digest = {digest: file for file, digest in reversed(digests.items()) if isinstance(digest, str)}
    results: dict[str, Inspection | InvalidMediaError] = {}  # by digest
    for digest in file_by_digest:
        cached = _read_cached_inspection(digest, inspection_cache)
        if cached is not None:
            results[digest] = cached
    uncached = {file: digest for digest, file in file_by_digest.items() if digest not in results}
    with_thumbnails = set(videos)
    done = count(1)

    def inspect(file: Path, decode: Callable[[FrameCallback], VideoFileInfo]) -> Inspection:
        cut_finder = CutFinder()
        frames = list[tuple[float, Pixels]]()
        defects = DefectFinder()

        def on_frame(seconds: float, image: Pixels) -> None:
            cut_finder.add_frame(seconds, image)
            if seconds <= max_seconds:
                defects.add_frame(image)
            if file in with_thumbnails and seconds <= max_seconds:
                frames.append((seconds, image))

        info = decode(on_frame)
        trained_seconds = _bucket_seconds(choose_bucket(info, buckets)) if frames else 0.0
        found = {"has_bars": defects.has_bars, "is_blank": defects.is_blank}
        inspection = Inspection(
            uncached[file],
            info,
            tuple(cut_finder.cuts),
            _pick_evenly([image for seconds, image in frames if seconds <= trained_seconds]),
            **found,
        )
        if inspection_cache is not None:
            inspection_cache.mkdir(parents=True, exist_ok=True)
            (inspection_cache / f"{inspection.digest}.json").write_text(
                json.dumps({"film": asdict(info), "cuts": inspection.cuts, "defects": found})
            )
        return inspection

    results |= zip(
        uncached.values(),
        scan_video_files(list(uncached), thumbnail_side=THUMBNAIL_SIDE, inspect=inspect, watch=lambda: watch(next(done) / len(uncached))),
        strict=True,
    )
    return {file: results[digest] if isinstance(digest, str) else digest for file, digest in digests.items()}


@contextmanager
def drop_inspection_on_failure(digest: str, inspection_cache: Path) -> Iterator[None]:
    """Forget what was seen of a content if the block cannot read it, as after a bad sector. The next check then decodes it."""
    try:
        yield
    except InvalidMediaError:
        (inspection_cache / f"{digest}.json").unlink(missing_ok=True)
        raise


def _bucket_seconds(bucket: VideoShape | NoBucket) -> float:
    return 0.0 if isinstance(bucket, NoBucket) else bucket.num_frames / bucket.frame_rate


def _digest_of(digests: Digests, file: Path) -> str | InvalidMediaError:
    try:
        if is_file(file):
            return digests.of(file)
        problem = "is no file that can be read" if exists(file) else "does not exist"
    except OSError as error:
        problem = f"cannot be opened: {error.strerror}"
    return InvalidMediaError.about(file.name, problem)


def _read_cached_inspection(digest: str, inspection_cache: Path | None) -> Inspection | None:
    if inspection_cache is None:
        return None
    try:
        record = json.loads((inspection_cache / f"{digest}.json").read_text())
    except OSError, ValueError:  # also one that a killed command left incomplete
        return None
    return Inspection(digest, VideoFileInfo(**record["film"]), tuple(record["cuts"]), **record.get("defects", {}))


def _pick_evenly(images: Sequence[Pixels]) -> tuple[Pixels, ...]:
    chosen = dict.fromkeys(np.linspace(0, len(images) - 1, THUMBNAILS_PER_CLIP).round().astype(int).tolist()) if images else ()
    return tuple(images[index] for index in chosen)
