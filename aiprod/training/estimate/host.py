"""Measure the CPU time that a pretraining run spends on loading data, by running its own code on a few of its clips.

The estimate of the run's duration uses these times. A span is a piece of a clip that is one training example.
"""

import hashlib
import platform
import resource
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import torch

from aiprod.training.data.cache import default_inspection_cache
from aiprod.training.data.entries import read_cache_entry, save_atomically
from aiprod.training.data.inspection import inspect_files
from aiprod.training.objectives.backbones import GRID
from aiprod.training.pretrain.audio import AudioStore
from aiprod.training.pretrain.encoded import HALF_VIEW, frames_for_view
from aiprod.training.pretrain.footage import Footage, Span
from aiprod.training.pretrain.pixels import FrameReader, Frames
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sizes import SPECIFIED
from aiprod_components.files.written_values import Strict
from deployments.version import find_version

TIMED_CLIPS = 3  # the number of clips that are timed


class HostCosts(Strict):
    """Holds the CPU seconds per frame of each data-loading task, and the size of a frame on disk."""

    checking: float  # the first check of a clip, which decodes it to thumbnails
    decoding: float  # decoding at the training size
    halving: float  # downscaling to half resolution
    edges: float  # Canny edge detection
    sound: float = 0.0  # reading and storing the audio
    storing: float  # writing the half-resolution latents to the cache
    drawing: float  # reading those latents back for a training step, and drawing random noise of their shape
    clip_bytes: float  # bytes per frame in the video file


# Typical costs, for an estimate without a dataset. They were measured at the resolution of the full-size model, `SPECIFIED`.
# The clips came from `aiprod data split` on 1080p video: see benchmarks/results/training_host.json.
TYPICAL_COSTS = HostCosts(
    checking=0.007, decoding=0.02, halving=0.0006, edges=0.009, sound=0.002, storing=4e-5, drawing=1.3e-4, clip_bytes=27_000
)


def host_costs(recipe: ModelRecipe, footage: Footage | None) -> HostCosts:
    """Measure the costs on this machine with the dataset `footage`. Without a dataset, return typical costs.

    A run with a time budget derives its number of steps from these costs, and measurements vary. So the costs are
    cached. Otherwise the run could get a different number of steps than an earlier estimate has shown.
    """
    if footage is None:
        # Four of the tasks work on resized frames, so their costs grow with the frame area that the recipe asks for.
        area_ratio = recipe.size.width * recipe.size.height / (SPECIFIED.model.video.width * SPECIFIED.model.video.height)
        return TYPICAL_COSTS.model_copy(
            update={name: area_ratio * getattr(TYPICAL_COSTS, name) for name in ("halving", "edges", "storing", "drawing")}
        )
    clips = _choose_timed_clips(recipe, footage)
    timed_spans = [(span.name, span.video, span.has_audio) for spans in clips for span in spans]
    key = (platform.node(), find_version(), recipe.new_model, timed_spans)  # another version may load data at another speed
    digest = hashlib.sha256(repr(key).encode()).hexdigest()[:32]
    file = default_inspection_cache() / f"costs-{digest}.json"
    with suppress(OSError, ValueError):
        return HostCosts.model_validate_json(file.read_bytes())
    costs = _measure(recipe, clips, FrameReader([_at_size(span, recipe) for span in footage.trained]))
    with suppress(OSError):
        file.write_text(costs.model_dump_json())
    return costs


def _choose_timed_clips(recipe: ModelRecipe, footage: Footage) -> list[list[Span]]:
    """Return the spans of a few clips: the first in order of their digests, which amounts to a random choice.

    The spans get the recipe's width and height, since the planner tries several sizes.
    """
    clips = defaultdict[str, list[Span]](list)
    for span in (span for span in footage.trained if span.video.num_frames > 1):
        if len(clips) == TIMED_CLIPS and span.digest not in clips:
            break
        clips[span.digest].append(_at_size(span, recipe))
    return list(clips.values())


def _at_size(span: Span, recipe: ModelRecipe) -> Span:
    return replace(span, video=replace(span.video, width=recipe.size.width, height=recipe.size.height))


def _measure(recipe: ModelRecipe, clips: Sequence[Sequence[Span]], reader: FrameReader) -> HostCosts:
    meter = _Meter()
    all_spans = [span for spans in clips for span in spans]
    files = [spans[0].file for spans in clips]
    with _one_thread(), TemporaryDirectory() as scratch:
        with meter.timing("checking", all_spans):
            inspect_files([], files, buckets=[recipe.video], inspection_cache=None, watch=lambda fraction: None)
        with meter.timing("decoding", list({each for spans in clips for each in reader.decoded_with(spans[0])})):
            first_frames = [reader.frames(spans[0]) for spans in clips]
        for spans, frames in zip(clips, first_frames, strict=True):
            _time_clip(recipe, spans, frames, meter, scratch=Path(scratch))
    return HostCosts(**meter.per_frame(), clip_bytes=sum(file.stat().st_size for file in files) / _count_frames(all_spans))


def _time_clip(recipe: ModelRecipe, spans: Sequence[Span], frames: Frames, meter: "_Meter", *, scratch: Path) -> None:
    first = spans[0]
    for name, view in (("halving", HALF_VIEW), ("edges", "canny")):
        with meter.timing(name, [first]):
            frames_for_view(view, frames)
    if first.has_audio:
        with meter.timing("sound", spans):
            AudioStore(scratch, recipe.preset.audio_vae.sample_rate).add(spans, watch=lambda done: None, warn=lambda text: None)
    _, length, height, width = GRID.shape_of(first.video)
    latents = torch.zeros(recipe.preset.vae.latent_channels, length, height // 2, width // 2, dtype=torch.float16)
    with meter.timing("storing", [first]):
        save_atomically({"latents": latents}, scratch / "latents")
    with meter.timing("drawing", [first]):
        batch = torch.stack([read_cache_entry(scratch / "latents", name="a trial")["latents"].float()])
        torch.randn(batch.shape, generator=torch.Generator())


class _Meter:
    def __init__(self) -> None:
        self._seconds = defaultdict[str, float](float)
        self._frames = defaultdict[str, int](int)

    @contextmanager
    def timing(self, work: str, spans: Sequence[Span]) -> Iterator[None]:
        before = cpu_seconds()
        yield
        self._seconds[work] += cpu_seconds() - before
        self._frames[work] += _count_frames(spans)

    def per_frame(self) -> dict[str, float]:
        return {work: seconds / self._frames[work] for work, seconds in self._seconds.items()}


def cpu_seconds() -> float:
    """Return the CPU time of this process, and of its children that have ended."""
    return sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))


def _count_frames(spans: Sequence[Span]) -> int:
    return sum(span.video.num_frames for span in spans)


@contextmanager
def _one_thread() -> Iterator[None]:
    """Limit torch to one thread, so that the busy-waiting of its other threads is not counted."""
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        yield
    finally:
        torch.set_num_threads(threads)
