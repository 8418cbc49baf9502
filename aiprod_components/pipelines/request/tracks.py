"""Validate the request field `tracks`, and add it to a plan as a guide: extra latents that condition the denoiser.

A track is the path that an object should follow, as a list of (frame, x, y) points.
A long video is generated in parts, called chunks. Each chunk gets its own guides.
"""

from collections import Counter
from dataclasses import replace
from typing import Annotated

from pydantic import Field

from aiprod_components.calls import EncodeMoved, EncodeTracks, Guide
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.features.chunks import Chunk
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import InputImage, Track, VideoShape

IMAGES_PER_CHUNK = 4  # the number of images per chunk that `guide_by_images` makes
MAX_TRACKS = 16
MAX_POINTS = 1000  # of one track

Coordinate = Annotated[float, Field(allow_inf_nan=False)]
# One track: its (frame, x, y) points.
Points = Annotated[
    tuple[tuple[Annotated[int, Field(ge=0)], Coordinate, Coordinate], ...], Field(min_length=1, max_length=MAX_POINTS, fail_fast=True)
]


def check_tracks(tracks: tuple[Track, ...], video: VideoShape) -> None:
    """Raise InvalidRequestError for a point outside the video, and for a track with two points in one frame."""
    bounds = {"frame": video.num_frames - 1, "x": video.width, "y": video.height}
    for number, track in enumerate(tracks):
        for point in track:
            for (name, maximum), value in zip(bounds.items(), point, strict=True):
                if not 0 <= value <= maximum:
                    message = f"tracks.{number} leaves the video: {name} must be 0 to {maximum}, got {value:g}"
                    raise InvalidRequestError(message, field="tracks")
        points_per_frame = Counter(frame for frame, _, _ in track)
        if twice := [frame for frame, count in points_per_frame.items() if count > 1]:
            raise InvalidRequestError(f"tracks.{number} is in two places at frame {twice[0]}; give it one", field="tracks")


def guide_by_lines(steps: PlanBuilder, tracks: tuple[Track, ...], chunk: Chunk, size: VideoShape, *, strength: float) -> Guide:
    """Add the step that draws the tracks as a video of the shape `size`, and encodes that video.

    Return the latents as a guide that begins at frame 0. This guide needs a LoRA that was trained on drawn tracks.
    """
    step_name = chunk.name("reference")
    call = EncodeTracks(_tracks_in_chunk(tracks, chunk, size), size)
    return Guide(steps.add(step_name, call), size, 0, strength)


def guide_by_images(
    steps: PlanBuilder, tracks: tuple[Track, ...], chunk: Chunk, size: VideoShape, *, first_frame: InputImage, strength: float
) -> tuple[Guide, ...]:
    """Return guides that need no LoRA, for a few evenly spaced frames after the chunk's first frame.

    Each guide is a copy of the video's `first_frame`, with the objects moved along their tracks.
    """
    chunk_tracks = _tracks_in_chunk(tracks, chunk, size)
    still = replace(size, num_frames=1)
    last = size.num_frames - 1
    frames = sorted({last * number // IMAGES_PER_CHUNK for number in range(1, IMAGES_PER_CHUNK + 1)} - {0})
    calls = {frame: EncodeMoved(first_frame, chunk_tracks, frame, size.height, size.width) for frame in frames}
    return tuple(Guide(steps.add(chunk.name(f"moved_to_{frame}"), call), still, frame, strength) for frame, call in calls.items())


def _tracks_in_chunk(tracks: tuple[Track, ...], chunk: Chunk, size: VideoShape) -> tuple[Track, ...]:
    """Return the tracks in frames of a chunk and pixels of another size."""
    right, down = size.width / chunk.video.width, size.height / chunk.video.height
    return tuple(tuple((frame - chunk.start, x * right, y * down) for frame, x, y in track) for track in tracks)
