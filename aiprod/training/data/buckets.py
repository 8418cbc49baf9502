"""Define the buckets (resolutions and lengths) that clips are trained at, and choose one for each clip.

A clip gets the bucket with the nearest aspect ratio. If several buckets are equally near, the one with the most frames
wins, and then the one with the most pixels.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace

from aiprod.training.hooks import check_trainable
from aiprod_components.calls import Denoise, Sample
from aiprod_components.families.base import Family
from aiprod_components.media.films import VideoFileInfo
from aiprod_components.pipelines import parse_request
from aiprod_components.values import VideoShape, exact_rate

ASPECT_RATIOS = (21 / 9, 16 / 9, 3 / 2, 4 / 3, 1.0, 3 / 4, 2 / 3, 9 / 16)  # width / height of the buckets
AREA_FRACTIONS = (1.0, 0.5, 0.25)  # bucket areas, as fractions of the model's native area, for smaller clips
LENGTH_RATIO = 0.75  # each bucket length is this fraction of the next longer one, so at most a quarter of a clip is dropped
MIN_LATENT_FRAMES = 3  # length of the shortest video bucket
ASPECT_TOLERANCE = 0.05  # aspect ratios that differ from a clip's by less than this fraction count as equally near
MAX_UPSCALING = 1.25  # max factor by which a clip is upscaled; more would teach blur
# A long clip is cut into spans of its bucket's length. If the frames left over exceed this fraction of a span, the
# clip gets one more span, and the spans overlap.
MIN_REMAINDER_FRACTION = 0.25


@dataclass(frozen=True)
class NoBucket:
    """Says why a clip fits into no bucket."""

    reason: str


def trained_shape(family: Family) -> VideoShape:
    """Return the size and length that the family's default pipeline asks the denoiser for."""
    check_trainable(family)
    # A model that requires input images cannot be planned from a prompt alone. Such a model samples in one pass,
    # so its denoiser works at the default video size.
    if family.required_fields:
        return family.video
    plan = parse_request({"prompt": "a clip"}, family=family).plan(family)
    return next(step.call.video for step in plan.steps if isinstance(step.call, Denoise | Sample))


def make_buckets(family: Family, *, largest: VideoShape | None = None) -> tuple[VideoShape, ...]:
    """Return all buckets of a family. `largest` overrides the default training size, length and frame rate."""
    shape = largest or trained_shape(family)
    grid = family.grid
    max_latent_frames = grid.latent_frame(shape.num_frames - 1) + 1
    lengths = [max_latent_frames]
    while lengths[-1] > MIN_LATENT_FRAMES:
        lengths.append(max(round(lengths[-1] * LENGTH_RATIO), MIN_LATENT_FRAMES))
    if "image" not in family.required_fields:  # an image-to-video model has nothing to predict in a still image
        lengths.append(1)  # a bucket for still images
    # Each bucket's (width, height): every area with every aspect ratio, rounded to the latent grid, without duplicates.
    sizes = dict.fromkeys(
        (_round_to_multiple(math.sqrt(area * aspect), grid.space), _round_to_multiple(math.sqrt(area / aspect), grid.space))
        for area in (fraction * shape.height * shape.width for fraction in AREA_FRACTIONS)
        for aspect in (shape.width / shape.height, *ASPECT_RATIOS)
    )
    buckets = (
        replace(shape, width=width, height=height, num_frames=grid.frames_in(length)) for width, height in sizes for length in lengths
    )
    return tuple(bucket for bucket in buckets if family.limits.allows_size(bucket))


def choose_bucket(info: VideoFileInfo, buckets: Iterable[VideoShape]) -> VideoShape | NoBucket:
    """Return the bucket that a clip is trained in. Images have their own."""
    buckets = tuple(buckets)
    has_only_video_buckets = bool(buckets) and all(bucket.num_frames > 1 for bucket in buckets)
    if info.num_frames == 1 and has_only_video_buckets:
        return NoBucket("is an image, and this model learns only what follows one; train its text-to-video version, whose LoRAs it takes")
    buckets = tuple(bucket for bucket in buckets if (bucket.num_frames == 1) == (info.num_frames == 1))
    if not buckets:
        return NoBucket("fits none of the trained sizes; raise size.num_frames, or choose another size.width and size.height")
    long_enough = [bucket for bucket in buckets if bucket.num_frames <= count_frames_at_rate(info, bucket.frame_rate)]
    if not long_enough:
        shortest = min(buckets, key=lambda bucket: bucket.num_frames)
        return NoBucket(f"is too short: {info.seconds:.2f} s, and {shortest.num_frames / shortest.frame_rate:.2f} s are the least")
    large_enough = [bucket for bucket in long_enough if upscaling_factor(info, bucket) <= MAX_UPSCALING]
    if not large_enough:
        smallest = min(buckets, key=lambda bucket: bucket.width * bucket.height)
        return NoBucket(f"is too small: {info.width}x{info.height}, and {smallest.width}x{smallest.height} is the least")
    aspect = math.log(info.width / info.height)

    def rank(bucket: VideoShape) -> tuple[int, int, int]:
        difference = abs(aspect - math.log(bucket.width / bucket.height))
        return int(difference / ASPECT_TOLERANCE), -bucket.num_frames, -bucket.width * bucket.height

    return min(large_enough, key=rank)


def count_frames_at_rate(info: VideoFileInfo, frame_rate: float) -> int:
    """Return how many frames a clip covers at this rate; one frame period may be missing."""
    return int(info.seconds * exact_rate(frame_rate) + 1e-6) + 1


def span_starts(frames: int, *, length: int) -> tuple[int, ...]:
    """Return the first frames of evenly spaced spans of this length, which cover `frames` and overlap as little as possible."""
    count = math.ceil(frames / length - MIN_REMAINDER_FRACTION)
    return tuple(dict.fromkeys(round(index * (frames - length) / max(count - 1, 1)) for index in range(count)))


def upscaling_factor(info: VideoFileInfo, bucket: VideoShape) -> float:
    """Return by how much a clip is enlarged to cover a bucket; below 1 it shrinks."""
    return max(bucket.width / info.width, bucket.height / info.height)


def _round_to_multiple(side: float, of: int) -> int:
    return max(round(side / of), 1) * of
