"""Check each clip of a dataset by decoding it once.

A usable clip gets a bucket: the size, length and frame rate at which it is trained. Any other clip gets the reason why
it is left out. Training takes one or more spans from a clip. A span is a piece that has the bucket's length.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from aiprod.training.data.buckets import NoBucket, choose_bucket, count_frames_at_rate, span_starts, upscaling_factor
from aiprod.training.data.files import printable_name
from aiprod.training.data.inspection import Inspection, Pixels, inspect_files
from aiprod.training.data.parts import columns_selecting_part
from aiprod.training.data.rows import Row
from aiprod.training.hooks import check_trainable
from aiprod_components.errors import InvalidMediaError, with_hint
from aiprod_components.families.base import Family
from aiprod_components.media.films import VideoFileInfo, measure_peaks
from aiprod_components.values import VideoShape

FRAME_RATE_TOLERANCE = 0.01  # relative difference up to which a clip's frame rate counts as the bucket's
MIN_AUDIBLE_PEAK = 1e-3  # peak amplitude (-60 dB) below which an audio track counts as muted
# A caption describes its whole clip, so it may not fit a span that is much shorter. `is_too_long` detects this, and is more
# lenient with short clips.
MAX_SHORT_CLIP_SECONDS = 5.5  # a little above 5 s, the default max length of the clips that `aiprod data split` makes
# A checked clip has notes, which tell the user what is unusual about it. A note about a defect begins with one of these texts.
CUT_NOTE = "has a cut"
BARS_NOTE = "has black bars"
INTERLACED_NOTE = "is interlaced"
BLANK_NOTE = "shows nothing but one colour"
ANIMATED_NOTE = "is animated, and only its first frame is trained"
# The warning that the user sees before training, for each defect. It follows the words "3 of 20 clips, such as NAME,".
DEFECT_WARNINGS = {
    CUT_NOTE: "have a cut inside, which the model would learn; divide them with `aiprod data split`",
    BARS_NOTE: "have black bars, which the model would learn; crop them, as `aiprod data split` does",
    INTERLACED_NOTE: "are interlaced, and the model would learn the combing; deinterlace them with `aiprod data split`",
    BLANK_NOTE: "show nothing but one colour; take them away",
    ANIMATED_NOTE: "are animated images, of which only the first frame is trained; save them as mp4",
}

Inspections = Mapping[Path, Inspection | InvalidMediaError]  # for each file, what decoding found, or why decoding failed


@dataclass(frozen=True)
class Clip:
    """Holds a row of the dataset with the result of its check."""

    row: Row
    digest: str = ""  # hash of the video file's content
    info: VideoFileInfo | None = None  # the file's properties: size, duration, frame rate
    bucket: VideoShape | None = None  # None if the clip is left out
    reason: str = ""  # why the clip is left out
    notes: tuple[str, ...] = ()  # what is unusual about a clip that is used
    images: tuple[Pixels, ...] = field(default=(), repr=False, compare=False)  # thumbnails of the trained frames
    # The content hashes of the clip's "reference" (the input video for an in-context LoRA) and its "mask", if it has them.
    companion_digests: Mapping[str, str] = field(default_factory=dict[str, str])
    with_audio: bool = False  # the clip's audio is trained too
    starts: tuple[int, ...] = (0,)  # the first frame of each trained span, counted at the bucket's frame rate

    @property
    def seconds(self) -> float:
        """The length of one span."""
        return 0.0 if self.bucket is None else self.bucket.num_frames / self.bucket.frame_rate

    @property
    def end_seconds(self) -> float:
        """The time at which the last span ends."""
        return 0.0 if self.bucket is None else self.starts[-1] / self.bucket.frame_rate + self.seconds

    def left_out(self, reason: str) -> "Clip":
        return replace(self, bucket=None, reason=reason, notes=(), images=(), with_audio=False)


def defect_warnings(clips: Sequence[Clip], extra_checks: Mapping[str, Callable[[Clip], bool]]) -> list[str]:
    """Return a warning for each defect that some of the used clips have.

    `extra_checks` adds a trainer's own warnings, each with a test for the clips that it applies to.
    """
    tests = {**extra_checks, **{warning: partial(has_note, beginning=note) for note, warning in DEFECT_WARNINGS.items()}}
    used = [clip for clip in clips if clip.bucket is not None]
    affected_names = {warning: [clip.row.name for clip in used if applies(clip)] for warning, applies in tests.items()}
    return [f"{len(names)} of {len(used)} clips, such as {names[0]}, {warning}" for warning, names in affected_names.items() if names]


def is_too_long(clip: Clip) -> bool:
    """Return whether a span has too little of what the clip's caption describes: under half, or under a third of a short clip."""
    if clip.info is None or clip.bucket is None:
        return False
    return clip.info.seconds > clip.seconds * (2 if clip.info.seconds > MAX_SHORT_CLIP_SECONDS else 3)


def has_note(clip: Clip, *, beginning: str) -> bool:
    return any(note.startswith(beginning) for note in clip.notes)


def trains_audio(family: Family) -> bool:
    """Return whether the family learns the audio of clips together with their video.

    Raises InvalidRequestError if it learns nothing.
    """
    check_trainable(family)
    return family.architecture.trains_audio


def check_clips(
    rows: Sequence[Row],
    buckets: Sequence[VideoShape],
    *,
    inspection_cache: Path | None = None,
    needs_reference: bool = False,
    audio: bool = False,
    with_images: bool = True,
    in_spans: bool = False,
    watch: Callable[[int], None] = lambda done: None,
) -> list[Clip]:
    """Check all rows, and call `watch` with the number that are done.

    The folder `inspection_cache` caches the results of earlier checks, by content. Clips that are found there are not decoded, and have no
    images. With `audio`, each clip's audio is checked too. The images are for a contact sheet, and take 170 kB of memory per
    clip. With `in_spans`, a clip that is longer than its bucket is covered by several spans, unless it `is_too_long`.
    """

    videos = [row.video for row in rows if not row.error]
    companions = [file for row in rows if not row.error for file in (row.reference, row.mask) if file is not None]
    if not with_images:
        videos, companions = [], [*videos, *companions]
    seen = inspect_files(
        videos, companions, buckets=buckets, inspection_cache=inspection_cache, watch=lambda fraction: watch(int(fraction * len(rows)))
    )
    clips = [_check(row, seen, buckets, needs_reference=needs_reference, in_spans=in_spans) for row in rows]
    watch(len(rows))
    return list(_without_doubles(_check_audio(clips, inspection_cache=inspection_cache) if audio else clips))


def _check(row: Row, seen: Inspections, buckets: Sequence[VideoShape], *, needs_reference: bool, in_spans: bool) -> Clip:
    if row.error:
        return Clip(row, reason=row.error)
    if isinstance(inspection := seen[row.video], InvalidMediaError):
        return Clip(row, reason=_for_a_person(inspection))
    clip = Clip(row, inspection.digest, inspection.info)
    if not row.caption:
        return replace(clip, reason="; ".join(("has no caption", *row.notes, *_name_mask(row))))
    if columns := columns_selecting_part(dict(row.part), inspection.info):
        way_out = "save that part as a file of its own, or remove the column if the file is that part already"
        return replace(clip, reason=f"means a part of its file by the column {', '.join(columns)}, and files are not cut; {way_out}")
    bucket = choose_bucket(inspection.info, buckets)
    if isinstance(bucket, NoBucket):
        return replace(clip, reason=bucket.reason)
    if needs_reference and row.reference is None:
        return replace(clip, reason="has no reference; put one of the same name into the folder reference")
    digests = dict[str, str]()
    videos = [inspection.info]
    for kind, file in (("reference", row.reference), ("mask", row.mask)):
        if file is None:
            continue
        if isinstance(other := seen[file], InvalidMediaError):
            return replace(clip, reason=f"its {kind} {printable_name(file)} {_for_a_person(other)}")
        if other.info.num_frames > 1 and count_frames_at_rate(other.info, bucket.frame_rate) < bucket.num_frames:
            return replace(clip, reason=f"has a {kind} that is too short: {other.info.seconds:.2f} s")
        digests[kind] = other.digest
        videos += [other.info] if other.info.num_frames > 1 else []
    clip = replace(clip, bucket=bucket, companion_digests=digests, images=inspection.thumbnails)
    if in_spans and bucket.num_frames > 1 and not is_too_long(clip):
        frames = min(count_frames_at_rate(info, bucket.frame_rate) for info in videos) - 1  # the last one may be missing
        clip = replace(clip, starts=span_starts(max(frames, bucket.num_frames), length=bucket.num_frames))
    return replace(clip, notes=(*row.notes, *_name_mask(row), *_notes(inspection, clip)))


def _check_audio(clips: Sequence[Clip], *, inspection_cache: Path | None) -> list[Clip]:
    """Mark the clips whose span has audio, and note of the others why their video is trained alone."""

    def mark_of(clip: Clip) -> Path | None:
        """Return the marker file which says that an earlier check found the clip audible."""
        return None if inspection_cache is None else inspection_cache / f"{clip.digest}-{clip.seconds:.3f}.audible"

    tracked = [clip for clip in clips if clip.bucket is not None and clip.info is not None and clip.info.has_sound]
    unchecked = [(clip.row.video, clip.seconds) for clip in tracked if (mark := mark_of(clip)) is None or not mark.is_file()]
    peaks = dict(zip(unchecked, measure_peaks(unchecked), strict=True))

    def check(clip: Clip) -> Clip:
        if clip.bucket is None or clip.info is None or clip.info.num_frames == 1:
            return clip
        if not clip.info.has_sound:
            reason = "is silent: it has no audio track"
        elif isinstance(peak := peaks.get((clip.row.video, clip.seconds), 1.0), InvalidMediaError):
            reason = _for_a_person(peak)
        elif peak <= MIN_AUDIBLE_PEAK:
            reason = "is silent"
        else:
            if (mark := mark_of(clip)) is not None:
                mark.touch()
            return replace(clip, with_audio=True)
        return replace(clip, notes=(*clip.notes, f"{reason}; its video is trained alone"))

    return [check(clip) for clip in clips]


def _name_mask(row: Row) -> list[str]:
    return [f"masked by {printable_name(Path(*row.mask.parts[-2:]))}"] if row.mask else []


def _notes(inspection: Inspection, clip: Clip) -> Iterator[str]:
    """Say what people would not expect of the clip."""
    info = inspection.info
    bucket = clip.bucket
    assert bucket is not None
    if inspection.is_blank:
        yield BLANK_NOTE
    if inspection.has_bars:
        yield BARS_NOTE if info.num_frames == 1 else f"{BARS_NOTE}; `aiprod data split` crops them"
    if info.is_animated:
        yield f"{ANIMATED_NOTE}; save it as mp4"
    if info.num_frames == 1:
        return
    if info.is_interlaced:
        yield f"{INTERLACED_NOTE}; `aiprod data split` deinterlaces it"
    if info.misstated_seconds is not None:
        yield f"its header states {info.misstated_seconds:.2f} s; its frames last {info.seconds:.2f} s, and they count"
    if not info.has_even_rate:
        yield f"its frames come at uneven times; {bucket.frame_rate:g} a second are taken"
    elif abs(info.rate / bucket.frame_rate - 1) > FRAME_RATE_TOLERANCE:
        yield f"has {info.rate:.3g} frames a second"
    if info.is_turned:
        yield "turned upright"
    if info.is_hdr:
        yield "HDR, converted to sRGB"
    if upscaling_factor(info, bucket) > 1:
        yield f"enlarged from {info.width}x{info.height}"
    if inside := [f"{at:.2f}" for at in inspection.cuts if at < clip.end_seconds]:
        yield f"{CUT_NOTE} at {', '.join(inside)} s; `aiprod data split` divides it there"


def _without_doubles(clips: Sequence[Clip]) -> Iterator[Clip]:
    """Leave out clips that an earlier row has with the same caption, reference and mask: they would count twice."""
    first = dict[tuple[str, ...], Clip]()
    for clip in clips:
        if clip.bucket is None:
            yield clip
            continue
        same = first.setdefault((clip.digest, *clip.row.captions, *map(str, clip.companion_digests.items())), clip)
        yield clip if same is clip else clip.left_out(f"is the same as {same.row.name}")


def _for_a_person(error: InvalidMediaError) -> str:
    """Return an error about a file as it reads beside the file's name."""
    return printable_name(with_hint(error.predicate, error.hint))
