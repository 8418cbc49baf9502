"""rows -> every file decoded once -> for each row its bucket, or why it is left out"""

import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

import numpy as np
from jaxtyping import UInt8

from aiprod_components.errors import InvalidMediaError
from aiprod_components.families.base import Family
from aiprod_components.families.fingerprint import digest_of_file
from aiprod_components.media.films import Film, read_film_sound, watch_film
from aiprod_components.training.data.buckets import Misfit, choose_bucket, enlargement, frames_at
from aiprod_components.training.data.cuts import CutFinder
from aiprod_components.training.data.rows import Row
from aiprod_components.training.hooks import hooks_of
from aiprod_components.values import VideoShape

SIDE = 160  # of the small pictures that are looked at
SHEET_PICTURES = 4  # of each clip
SAME_RATE = 0.01
AUDIBLE = 1e-3  # of full scale, -60 dB: a track that stays below it was muted

Pixels = UInt8[np.ndarray, "h w 3"]


@dataclass(frozen=True)
class Clip:
    """A checked row. `bucket` is the size, length and rate that it is trained at, None where `reason` says why it is left out.

    `beside` has the digests of its reference and its mask, by these names. `notes` say what is unusual about a clip that is used;
    `pictures` are evenly spaced over its span. `with_sound` says that the sound of that span is trained too.
    """

    row: Row
    digest: str = ""
    film: Film | None = None
    bucket: VideoShape | None = None
    reason: str = ""
    notes: tuple[str, ...] = ()
    pictures: tuple[Pixels, ...] = field(default=(), repr=False, compare=False)
    beside: Mapping[str, str] = field(default_factory=dict[str, str])
    with_sound: bool = False

    @property
    def seconds(self) -> float:
        """How much of the clip is used, from its beginning."""
        return 0.0 if self.bucket is None else self.bucket.num_frames / self.bucket.frame_rate

    def left_out(self, reason: str) -> "Clip":
        return replace(self, bucket=None, reason=reason, notes=(), pictures=(), with_sound=False)


def trains_sound(family: Family) -> bool:
    """Return whether the family learns the sound of clips together with their video. Raises InvalidRequestError if it learns nothing."""
    return hooks_of(family).sound is not None


def check_clips(
    rows: Sequence[Row],
    buckets: Sequence[VideoShape],
    *,
    facts: Path | None = None,
    needs_reference: bool = False,
    sound: bool = False,
    watch: Callable[[int], None] = lambda done: None,
) -> list[Clip]:
    """Check all rows, as many at a time as there are processors. `watch` is told how many are done.

    The folder `facts` has what earlier checks found out, by content. Clips that are known there are not decoded, and have no pictures.
    With `sound`, the sound of each clip is checked too.
    """

    def check(row: Row) -> Clip:
        clip = _check(row, buckets, facts=facts, needs_reference=needs_reference)
        return _check_sound(clip, facts=facts) if sound else clip

    clips = list[Clip]()
    with ThreadPoolExecutor(os.cpu_count()) as threads:
        for clip in threads.map(check, rows):
            clips.append(clip)
            watch(len(clips))
    return list(_without_doubles(clips))


def _check(row: Row, buckets: Sequence[VideoShape], *, facts: Path | None, needs_reference: bool) -> Clip:
    try:
        longest = max(bucket.num_frames / bucket.frame_rate for bucket in buckets)
        looked = _look(row.video, longest=longest, facts=facts)
        clip = Clip(row, looked.digest, looked.film)
        if not row.caption:
            return replace(clip, reason="has no caption")
        bucket = choose_bucket(looked.film, buckets)
        if isinstance(bucket, Misfit):
            return replace(clip, reason=bucket.reason)
        beside = _check_beside(row, bucket, facts=facts, needs_reference=needs_reference)
    except InvalidMediaError as error:
        return Clip(row, reason=_for_a_person(error))
    clip = replace(clip, bucket=bucket, beside=beside)
    pictures = [picture for at, picture in looked.pictures if at <= clip.seconds]
    chosen = dict.fromkeys(np.linspace(0, len(pictures) - 1, SHEET_PICTURES).round().astype(int).tolist()) if pictures else ()
    return replace(clip, notes=tuple(_notes(looked, clip)), pictures=tuple(pictures[index] for index in chosen))


def _check_sound(clip: Clip, *, facts: Path | None) -> Clip:
    """Mark a clip whose span has sound, and note of the others why their video is trained alone."""
    if clip.bucket is None or clip.film is None or clip.film.num_frames == 1:
        return clip
    try:
        if clip.film.has_sound and _is_audible(clip, facts=facts):
            return replace(clip, with_sound=True)
        reason = "is silent" if clip.film.has_sound else "is silent: it has no sound track"
    except InvalidMediaError as error:
        reason = _for_a_person(error)
    return replace(clip, notes=(*clip.notes, f"{reason}; its video is trained alone"))


def _is_audible(clip: Clip, *, facts: Path | None) -> bool:
    """Decode the sound of the clip's span, unless an earlier check has heard it."""
    heard = None if facts is None else facts / f"{clip.digest}-{clip.seconds:.3f}.audible"
    if heard is not None and heard.is_file():
        return True
    is_audible = bool(np.abs(read_film_sound(clip.row.video, seconds=clip.seconds)).max() > AUDIBLE)
    if is_audible and heard is not None:
        heard.touch()
    return is_audible


@dataclass(frozen=True)
class _Looked:
    """What was seen of a file."""

    digest: str
    film: Film
    cuts: tuple[float, ...] = ()
    pictures: Sequence[tuple[float, Pixels]] = ()


def _look(path: Path, *, longest: float, facts: Path | None) -> _Looked:
    """Decode a file, or recall what is known of its content. Pictures are kept of its first `longest` seconds."""
    if not path.is_file():
        raise InvalidMediaError(f"{path.name} does not exist", field=path.name)
    digest = digest_of_file(path)
    known = None if facts is None else facts / f"{digest}.json"
    if known is not None and known.is_file():
        record = json.loads(known.read_text())
        return _Looked(digest, Film(**record["film"]), tuple(record["cuts"]))
    finder, seen = CutFinder(), list[tuple[float, Pixels]]()

    def see(at: float, picture: Pixels) -> None:
        finder.see(at, picture)
        if at <= longest:
            seen.append((at, picture))

    film = watch_film(path, side=SIDE, see=see)
    looked = _Looked(digest, film, tuple(finder.cuts), seen)
    if known is not None:
        known.parent.mkdir(parents=True, exist_ok=True)
        known.write_text(json.dumps({"film": asdict(film), "cuts": looked.cuts}))
    return looked


def _notes(looked: _Looked, clip: Clip) -> Iterator[str]:
    """Say what people would not expect of the clip."""
    film, bucket = looked.film, clip.bucket
    assert bucket is not None
    if film.num_frames == 1:
        return
    if film.misstated_seconds is not None:
        yield f"its header states {film.misstated_seconds:.2f} s; its frames last {film.seconds:.2f} s, and they count"
    if not film.has_even_rate:
        yield f"its frames come at uneven times; {bucket.frame_rate:g} a second are taken"
    elif abs(film.rate / bucket.frame_rate - 1) > SAME_RATE:
        yield f"has {film.rate:.3g} frames a second"
    if film.is_turned:
        yield "turned upright"
    if film.is_hdr:
        yield "HDR, converted to sRGB"
    if enlargement(film, bucket) > 1:
        yield f"enlarged from {film.width}x{film.height}"
    if inside := [f"{at:.2f}" for at in looked.cuts if at < clip.seconds]:
        yield f"has a cut at {', '.join(inside)} s; `aiprod data split` divides it there"


def _check_beside(row: Row, bucket: VideoShape, *, facts: Path | None, needs_reference: bool) -> dict[str, str]:
    """Return the digests of the clip's reference and mask. Raises InvalidMediaError when one is missing, damaged or too short."""
    if needs_reference and row.reference is None:
        raise InvalidMediaError(f"{row.name} has no reference; put one of the same name into the folder reference", field=row.name)
    digests = dict[str, str]()
    for kind, file in (("reference", row.reference), ("mask", row.mask)):
        if file is None:
            continue
        looked = _look(file, longest=0.0, facts=facts)
        film, digests[kind] = looked.film, looked.digest
        if film.num_frames > 1 and frames_at(film, bucket.frame_rate) < bucket.num_frames:
            raise InvalidMediaError(f"{row.name} has a {kind} that is too short: {film.seconds:.2f} s", field=row.name)
    return digests


def _without_doubles(clips: Sequence[Clip]) -> Iterator[Clip]:
    """Leave out clips that an earlier row has with the same caption, reference and mask: they would count twice."""
    first = dict[tuple[str, ...], Clip]()
    for clip in clips:
        if clip.bucket is None:
            yield clip
            continue
        same = first.setdefault((clip.digest, clip.row.caption, *map(str, clip.beside.items())), clip)
        yield clip if same is clip else clip.left_out(f"is the same as {same.row.name}")


def _for_a_person(error: InvalidMediaError) -> str:
    """Return an error about a file as it reads beside the file's name."""
    return error.message.removeprefix(f"{error.field} ").replace("; send ", "; save it as ")
