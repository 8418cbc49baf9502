"""Check the clips of a pretraining run, hold some out for validation, and cut them into spans.

A span is a piece of a clip with the model's number of frames. It is one training example.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import ceil
from pathlib import Path
from typing import Any

from aiprod.training.data.buckets import count_frames_at_rate, make_buckets, span_starts
from aiprod.training.data.cache import default_inspection_cache
from aiprod.training.data.check import Clip, check_clips, defect_warnings, has_note
from aiprod.training.data.files import printable_name
from aiprod.training.data.prompts import as_prompt
from aiprod.training.data.rows import UNTRANSLATED_NOTE, Row, check_text_encoding, read_rows
from aiprod.training.data.triggers import TRIGGER_PLACEHOLDER
from aiprod.training.finetune.dataset import Watcher, allow_recorded_files, check_captions
from aiprod.training.pretrain.parts import PHASES
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import RANDOM_WEIGHTS
from aiprod_components.families.model_file import FAMILY
from aiprod_components.models.text.languages import find_language
from aiprod_components.values import VideoShape

MIN_UNCROPPED_FRACTION = 2 / 3  # warn if cropping leaves less than this fraction of a frame
HELD_OUT_FRACTION = 0.1  # fraction of the video clips that are held out; still images are never held out
MAX_HELD_OUT = 64  # upper limit on the number of those held-out clips
LANGUAGE_FRACTION = 0.1  # a language is listed in the model card if this fraction of the clips has a caption in it
LANGUAGE_SAMPLE = 1000  # max clips that are sampled to find the captions' languages
# The denoiser is trained in phases (see `parts.py`). The user can assign clips to a phase by putting them into a
# folder with the phase's name. That name may start with a number, as in `4-edge-cases`.
LEADING_NUMBER = re.compile(r"^\d+[-_ .]*")
SHORTENED_NOTE = "its caption is too long"  # added to `Row.notes` when a clip's caption is shortened
PHASE_ALIASES = {"best": "refinement"}  # a folder named `best` also belongs to the phase `refinement`


@dataclass(frozen=True)
class Span:
    """Describes consecutive frames of a clip, at the model's size and frame rate."""

    file: Path
    digest: str  # hash of the file's content
    captions: tuple[str, ...]
    start: int  # index of the first frame, counted at the model's frame rate
    video: VideoShape
    has_audio: bool

    @property
    def name(self) -> str:
        return f"{self.digest[:32]}-{self.start}"


def names_of(spans: Iterable[Span]) -> tuple[str, ...]:
    """Return the name of each span's file, in the form that messages show."""
    return tuple(printable_name(span.file) for span in spans)


@dataclass(frozen=True)
class Footage:
    """Holds a run's checked clips and their spans."""

    clips: Sequence[Clip]  # all clips, including the unusable ones
    trained: Sequence[Span]  # the spans that are used for training
    held_out: Sequence[Span]  # the spans that are used for validation
    folders: Mapping[str, frozenset[str]]  # for each phase that has a folder, the digests of the clips in it
    held_out_digests: frozenset[str] = frozenset()  # digests of all clips that must never be trained on
    max_spans: int | None = None  # the max number of spans that are cut from one clip

    @property
    def seconds(self) -> float:
        """The total duration of the trained clips. Frames that several spans share count once."""
        return sum({span.digest: (span.start + span.video.num_frames) / span.video.frame_rate for span in self.trained}.values())

    @property
    def languages(self) -> list[str]:
        """The languages in which a tenth of the trained clips or more have a caption, as far as they are named or can be recognized."""
        rows = [clip.row for clip in self.clips if clip.bucket is not None and clip.digest not in self.held_out_digests]
        some = rows[:: ceil(len(rows) / LANGUAGE_SAMPLE)]
        counts = Counter(language for row in some for language in _languages_of(row))
        return sorted(language for language, count in counts.items() if count >= LANGUAGE_FRACTION * len(some))

    @property
    def has_audio(self) -> bool:
        return any(span.has_audio for span in self.trained)


def _languages_of(row: Row) -> set[str]:
    written = row.captions[:1] if row.languages else row.captions
    return {*row.languages, *(found.name for caption in written if (found := find_language(caption)))}


def check_footage(recipe: ModelRecipe, watcher: Watcher, *, noted: Sequence[Mapping[str, Any]] = ()) -> Footage:
    """Check all clips, and hold some out. Those that the rows `noted` of an earlier start hold out stay so.

    Raises InvalidRequestError where too few can be used, or captions are missing.
    """
    given = _check(Path(recipe.data), recipe, watcher, noted=noted)
    used = _used(given, recipe.data)
    apart = [] if recipe.held_out is None else _check(Path(recipe.held_out), recipe, watcher, noted=noted)
    earlier = _still_held_out([*used, *apart], noted)
    if recipe.held_out is not None:
        unseen = _used(apart, recipe.held_out)
    elif any(map(_is_video, earlier)):
        unseen = earlier
    else:
        known = {row["digest"] for row in noted}
        new = [clip for clip in used if clip.digest not in known and _is_video(clip)]
        unseen = _set_apart(new if len({clip.digest for clip in new}) > 1 else used, recipe.data)
    digests = frozenset(clip.digest for clip in (*unseen, *earlier))
    trained = cut_into_spans((clip for clip in used if clip.digest not in digests), max_spans=recipe.max_spans)
    if all(span.video.num_frames == 1 for span in trained):
        raise InvalidRequestError(f"{recipe.data} has no video that is not held out, and images teach no motion; add clips", field="data")
    measured = cut_into_spans(unseen[:MAX_HELD_OUT], max_spans=recipe.max_spans)
    return Footage([*given, *apart], trained, measured, _phase_folders(given, Path(recipe.data)), digests, recipe.max_spans)


def _still_held_out(clips: Sequence[Clip], noted: Sequence[Mapping[str, Any]]) -> list[Clip]:
    """Return the clips that were held out, by their content. One that was saved anew is known by its name."""
    held_out = [row for row in noted if row["is_held_out"]]
    digests = {row["digest"] for row in held_out}
    known = {row["digest"] for row in noted}
    present = {clip.digest for clip in clips}
    replaced = {row["video"] for row in held_out if row["digest"] not in present}
    found = (clip for clip in clips if clip.digest in digests or (clip.digest not in known and printable_name(clip.row.name) in replaced))
    return list({clip.digest: clip for clip in found if clip.bucket is not None}.values())


def _is_video(clip: Clip) -> bool:
    return clip.bucket is not None and clip.bucket.num_frames > 1


def footage_warnings(footage: Footage) -> list[str]:
    """Say what is lost of the clips that are used."""

    def is_too_long(clip: Clip) -> bool:
        assert clip.bucket is not None
        return footage.max_spans is not None and _frames_of(clip) > footage.max_spans * clip.bucket.num_frames

    losses: Mapping[str, Callable[[Clip], bool]] = {
        f"are trained only up to {footage.max_spans} times the model's length; max_spans=null trains all of them": is_too_long,
        "lose over a third of each frame to cropping; size.width and size.height choose another shape": _is_cropped,
        "have a caption of which only the beginning is trained; shorten it": partial(has_note, beginning=SHORTENED_NOTE),
        "have translations that are left out; `aiprod data check` says why": partial(has_note, beginning=UNTRANSLATED_NOTE),
    }
    return defect_warnings(footage.clips, losses)


def _is_cropped(clip: Clip) -> bool:
    assert clip.info is not None and clip.bucket is not None
    ratio = clip.info.width / clip.info.height / (clip.bucket.width / clip.bucket.height)
    return min(ratio, 1 / ratio) < MIN_UNCROPPED_FRACTION


def cut_into_spans(clips: Iterable[Clip], *, max_spans: int | None = None) -> list[Span]:
    """Cover each clip with evenly spaced spans of its bucket's length, which overlap as little as possible."""
    spans = list[Span]()
    for clip in sorted(clips, key=lambda clip: (clip.digest, clip.row.captions)):  # not by name, which may change during a run
        assert clip.bucket is not None
        length = clip.bucket.num_frames
        frames = _frames_of(clip) if max_spans is None else min(_frames_of(clip), max_spans * length)
        starts = span_starts(frames, length=length)
        spans += [Span(clip.row.video, clip.digest, clip.row.captions, start, clip.bucket, clip.with_audio) for start in starts]
    return spans


def pick_varied_spans(spans: Sequence[Span], maximum: int) -> list[Span]:
    """Return at most so many spans, in their order. Each caption gets a second one only when all have their first."""
    seen = Counter[tuple[str, ...]]()
    repeats = list[int]()
    for span in spans:
        repeats.append(seen[span.captions])
        seen[span.captions] += 1
    return [spans[index] for index in sorted(sorted(range(len(spans)), key=repeats.__getitem__)[:maximum])]


def _frames_of(clip: Clip) -> int:
    """Count a clip's frames at the trained rate. The last one, which may be missing, counts only where the bucket needs it."""
    assert clip.info is not None and clip.bucket is not None
    return max(count_frames_at_rate(clip.info, clip.bucket.frame_rate) - 1, clip.bucket.num_frames) if clip.bucket.num_frames > 1 else 1


def _check(place: Path, recipe: ModelRecipe, watcher: Watcher, *, noted: Sequence[Mapping[str, Any]]) -> list[Clip]:
    family = make_family(FAMILY, weights=RANDOM_WEIGHTS)
    video = recipe.video
    family = replace(family, limits=replace(family.limits, max_side=max(video.width, video.height), max_pixels=video.width * video.height))

    def captioned(row: Row) -> Row:
        written = row.captions or ((recipe.caption,) if recipe.caption else ())
        first, *others = [as_prompt(caption, family, trigger=None) for caption in written] or [""]
        is_shortened = any(len(caption.encode()) > family.limits.max_prompt_bytes for caption in written)
        return replace(row, caption=first, other_captions=tuple(others), notes=(*row.notes, *([SHORTENED_NOTE] if is_shortened else [])))

    rows = [captioned(row) for row in allow_recorded_files(read_rows(place, encoding=recipe.encoding), noted)]
    check_text_encoding(rows, recorded=noted)
    buckets = [each for each in make_buckets(family, largest=video) if (each.width, each.height) == (video.width, video.height)]
    with watcher.progress_bar("checking clips", len(rows)) as watch:
        clips = check_clips(rows, buckets, inspection_cache=default_inspection_cache(), audio=recipe.sound, with_images=False, watch=watch)
    if unfilled := next((row.name for row in rows if any(map(TRIGGER_PLACEHOLDER.search, row.captions))), None):
        raise InvalidRequestError(f"the caption of {unfilled} has [trigger], which is for a LoRA; write the word instead", field="caption")
    check_captions(clips)
    return clips


def _used(clips: Sequence[Clip], place: str) -> list[Clip]:
    used = [clip for clip in clips if clip.bucket is not None]
    if not used:
        raise InvalidRequestError(f"{place}: no clip can be used; {clips[0].row.name} {clips[0].reason}", field="data")
    return sorted(used, key=lambda clip: clip.digest)


def _set_apart(clips: Sequence[Clip], place: str) -> list[Clip]:
    """Choose the held-out videos by their content, so that the choice does not depend on names. One has audio, if two clips have."""
    videos = list({clip.digest: clip for clip in clips if _is_video(clip)}.values())
    if len(videos) < 2:
        raise InvalidRequestError(
            f"{place} has fewer than two videos that can be used, and one is held out; add more, or split a long video with "
            "`aiprod data split`, a short one with --longest 2",
            field="data",
        )
    count = min(max(round(HELD_OUT_FRACTION * len(videos)), 1), MAX_HELD_OUT)
    heard = [clip for clip in videos if clip.with_audio]
    candidates = [*(heard[:1] if len(heard) > 1 else ()), *(clip for clip in videos if clip not in (*heard[:1], *heard[-1:]))]
    return candidates[:count]


def _phase_folders(clips: Sequence[Clip], data: Path) -> dict[str, frozenset[str]]:
    """Return the content of each phase's folder, such as `4-edge-cases`. A clip may lie in several."""
    found = defaultdict[str, set[str]](set)
    for clip in clips:
        place = clip.row.video.parent
        for folder in place.relative_to(data).parts if place.is_relative_to(data) else place.parts[-1:]:
            name = re.sub(r"[- ]", "_", LEADING_NUMBER.sub("", folder.lower()))
            if (phase := PHASE_ALIASES.get(name, name)) in PHASES and clip.digest:
                found[phase].add(clip.digest)
    return {phase: frozenset(digests) for phase, digests in found.items()}
