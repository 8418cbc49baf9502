"""Plan a film: the steps of all its shots in one plan, then a segment for each shot, and the step that joins them.

The film's own model encodes and joins. Shots that do not continue one another share no step, so they run side by side.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.films import EncodeSegment, JoinSegments, ShotAudio, ShotFrames, TakeLastFrame
from aiprod_components.calls.plugin_stages import RunPluginStage
from aiprod_components.declarations import FRAMES
from aiprod_components.errors import InvalidRequestError, UnknownModelError
from aiprod_components.families.base import Family
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.features.plugin_stages import MAX_RAW_BYTES, split_encoding
from aiprod_components.pipelines.request.film import (
    FILM,
    MAX_FILM_PIXELS,
    MAX_FILM_SECONDS,
    PREVIOUS_FRAME,
    Film,
    Shot,
    about_shot,
    in_shot,
)
from aiprod_components.pipelines.request.nearest_sizes import LARGE_CROP, cropped_fraction
from aiprod_components.pipelines.request.storage import load_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import AsFootage, Plan, Ref, Step, steps_needed, steps_within, with_refs_within, with_result_for
from aiprod_components.values import Footage, Loss, VideoShape, exact_rate

# The type of `plan_video`. It is passed in, since its module imports this one.
PlanVideo = Callable[..., Plan]
MUSIC_TOLERANCE_SECONDS = 0.25  # music may end this much before the film without a warning


@dataclass(frozen=True)
class _PlannedShot:
    """A shot with its steps. `encoding` says what audio it has, and `own` is its shape before it is fitted to the film."""

    steps: tuple[Step, ...]
    source: Ref[Any] | Footage
    own: VideoShape
    encoding: DecodeVideo | None
    prompts: tuple[str, ...] = ()

    @property
    def frame_stages(self) -> list[RunPluginStage]:
        """The calls of the plugins' stages that change the shot's frames, in their order."""
        calls = {step.name: step.call for step in self.steps}
        found: list[RunPluginStage] = []
        source = self.source
        while isinstance(source, Ref) and isinstance(call := calls[source.step], RunPluginStage) and call.takes == FRAMES:
            found.insert(0, call)
            source = call.source
        return found


def request_of(shot: Shot, families: Mapping[str, Family]) -> tuple[VideoRequest, Family]:
    """Return the request of a shot that a model makes, and that model. Raises InvalidRequestError."""
    assert shot.request is not None
    if (family := families.get(shot.model or "")) is None:
        raise UnknownModelError(f"model {shot.model} is not served; the models are {', '.join(families)}", field="model")
    return load_request(shot.request, media=str.encode, family=family), family  # its uploads are loaded already


def plan_film(film: Film, *, family: Family, families: Mapping[str, Family], plan_video: PlanVideo) -> Plan:
    """Plan a film. The plan's `losses` are those of fitting the shots to it. Raises InvalidRequestError."""
    film.check(family)
    planned: list[_PlannedShot] = []
    frames: list[ShotFrames] = []
    steps: list[Step] = []
    for index, shot in enumerate(film.shots):
        with in_shot(index):
            made = _given(shot) if shot.request is None else _generated(shot, f"shot_{index}", family, families, plan_video)
        follows = None
        if shot.continues:
            follows = Ref[Any](f"shot_{index - 1}_last_frame")
            steps.append(Step(follows.step, TakeLastFrame(replace(film.video, num_frames=1), frames[-1])))
            if (own := _last_frame_before_plugins(planned[-1], following=made)) is not None:
                steps.append(Step(f"shot_{index - 1}_last_own_frame", own))
            steps += with_result_for(made.steps, PREVIOUS_FRAME, name=steps[-1].name)
        else:
            steps += made.steps
        count = max(round(made.own.seconds * film.frame_rate), 1)
        frames.append(ShotFrames(made.source, replace(film.video, num_frames=count), follows))
        planned.append(made)
    segments = list(_segments(film, frames))
    lengths = tuple(segment.video.num_frames for segment in segments)
    video = replace(film.video, num_frames=sum(lengths))
    _check_length(video)
    encoded = [Step(f"shot_{index}_segment", segment) for index, segment in enumerate(segments)]
    music = None if film.sound is None else film.sound.sound
    audio = tuple(_audio(film, planned, segments))
    join = JoinSegments(video, tuple(Ref[Any](step.name) for step in encoded), lengths, audio, music, film.sound_volume)
    prompts = tuple(text for made in planned for text in made.prompts)
    losses = tuple(_crops(film, planned))
    # Each segment comes as soon as its shots are made. Where steps run in turn, the raw frames can then be dropped.
    ordered = _with_early_segments(steps, encoded)
    plan = Plan(family.name, FILM, family.grid, (*ordered, Step("video", join)), video, prompts, losses)
    return steps_needed(replace(plan, warnings=tuple(_warnings(film, planned, video))))


def _last_frame_before_plugins(shot: _PlannedShot, *, following: _PlannedShot) -> TakeLastFrame | None:
    """Return the call for the last frame that a shot's model made, if the next shot has the same stages, which would change it twice."""
    stages, next_stages = ([(call.name, call.fields) for call in each.frame_stages] for each in (shot, following))
    if not stages or stages != next_stages:
        return None
    first = shot.frame_stages[0]
    return TakeLastFrame(replace(first.given, num_frames=1), ShotFrames(first.source, first.given))


def _given(shot: Shot) -> _PlannedShot:
    assert shot.video is not None
    shape = probe_footage(shot.video)
    seconds = shape.seconds if shot.seconds is None else shot.seconds
    if seconds > shape.seconds + 1 / shape.frame_rate:
        raise InvalidRequestError(f"seconds must be at most its video's {shape.seconds:.2f}, got {seconds:g}", field="seconds")
    own = VideoShape(max(round(seconds * shape.frame_rate), 1), shape.height, shape.width, shape.frame_rate)
    return _PlannedShot((), shot.video, own, DecodeVideo((), own, sound=shot.video) if shape.sound_seconds else None)


def _generated(shot: Shot, name: str, film_family: Family, families: Mapping[str, Family], plan_video: PlanVideo) -> _PlannedShot:
    request, family = request_of(shot, families)
    if not request.has_frames:
        raise InvalidRequestError(f"pipeline {request.pipeline} makes no frames", field="pipeline", hint="send its audio as sound")
    if family.watermark is not None and film_family.watermark is None:
        problem = f"the film would lose the watermark of {family.name}, since {film_family.name} encodes it"
        raise InvalidRequestError(problem, field="model", hint=f"name {family.name} as the film's model")
    plan = plan_video(request, family=family, families=families)
    own = plan.shape or request.finished_video
    prompts = (*request.prompts, *plan.prompts)
    *earlier, last = plan.steps
    if (split := split_encoding(last.call)) is None:  # another server encodes the shot, or a plugin changes its file
        source = AsFootage(name, has_audio=True)
        encoding = DecodeVideo((), own, sound=source)  # pyright: ignore[reportArgumentType]
        return _PlannedShot(steps_within(plan, name=name, family=film_family.name), source, own, encoding, prompts)
    if (raw_bytes := 3 * own.pixels) > MAX_RAW_BYTES:
        problem = f"it has {raw_bytes / 1e9:.1f} GB of frames, and a shot may have {MAX_RAW_BYTES / 1e9:g} GB"
        raise InvalidRequestError(problem, field="seconds", hint="split it into shots that continue one another")
    raw, encoding = split
    plan = replace(plan, steps=(*earlier, replace(last, call=raw)))
    audio = None if encoding.sound is None else DecodeVideo((), own, sound=encoding.sound, kept_audio=encoding.kept_audio)
    steps = steps_within(plan, name=name, family=film_family.name)
    return _PlannedShot(steps, Ref(name), own, with_refs_within(audio, plan, name=name), prompts)


def _segments(film: Film, frames: list[ShotFrames]) -> Iterator[EncodeSegment]:
    """Yield each shot's segment. A cross-fade belongs to the segment of the shot that fades out."""
    fades = [*(round(shot.fade_seconds * film.frame_rate) for shot in film.shots), 0]
    for index, (shot, own) in enumerate(zip(film.shots, frames, strict=True)):
        start = 1 if shot.continues else fades[index]  # the first frame of a shot that continues is the last of the one before
        count = own.video.num_frames - start
        fade = fades[index + 1]
        if count < max(fade, 1):
            needed = (start + max(fade, 1)) / film.frame_rate
            problem = f"shots.{index} lasts {own.video.seconds:.2f} s, and needs {needed:.2f} s to be joined with its neighbours"
            raise InvalidRequestError(problem, field=f"shots.{index}", hint="make it longer, or lower fade_seconds")
        yield EncodeSegment(replace(own.video, num_frames=count), own, start, frames[index + 1] if fade else None, fade)


def _audio(film: Film, planned: list[_PlannedShot], segments: list[EncodeSegment]) -> Iterator[ShotAudio]:
    shown = 0
    for shot, made, segment in zip(film.shots, planned, segments, strict=True):
        if made.encoding is not None and not shot.mute:
            start, fade_in, fade_out = (count / film.frame_rate for count in (shown - segment.start, segment.start, segment.fade_frames))
            yield ShotAudio(made.encoding, start, fade_in, fade_out)
        shown += segment.video.num_frames


def _with_early_segments(steps: list[Step], segments: list[Step]) -> list[Step]:
    """Return all steps, with each segment right after the last of its inputs."""
    places = {step.name: place for place, step in enumerate(steps)}
    places |= {step.name: max((places[name] for name in step.inputs), default=-1) for step in segments}
    return sorted([*steps, *segments], key=lambda step: places[step.name])


def _check_length(video: VideoShape) -> None:
    longest = min(MAX_FILM_SECONDS, MAX_FILM_PIXELS / video.pixels * video.seconds)
    if video.seconds > longest:
        problem = f"the film would last {video.seconds:.1f} s, and at {video.width}x{video.height} it may last {longest:.0f} s"
        raise InvalidRequestError(problem, field="shots", hint="split it into several films")


def _crops(film: Film, planned: list[_PlannedShot]) -> Iterator[Loss]:
    for index, made in enumerate(planned):
        relative_aspect = made.own.width / made.own.height * film.height / film.width
        if (cropped := cropped_fraction(relative_aspect)) > LARGE_CROP:
            loss = (
                f"{100 * cropped:.0f} % of its {made.own.width}x{made.own.height} is cropped to fit the film's {film.width}x{film.height}"
            )
            yield Loss(about_shot(index, f"{loss}; give all shots one shape"), field="shots")


def _warnings(film: Film, planned: list[_PlannedShot], video: VideoShape) -> Iterator[str]:
    for index, made in enumerate(planned):
        if made.own.num_frames > 1 and exact_rate(round(made.own.frame_rate, 3)) != exact_rate(film.frame_rate):
            rates = f"it has {made.own.frame_rate:.5g} frames per second and the film {film.frame_rate:.5g}"
            yield about_shot(index, f"{rates}, so frames are repeated or left out")
    if film.sound is not None and (seconds := film.sound.sound.seconds or video.seconds) < video.seconds - MUSIC_TOLERANCE_SECONDS:
        yield f"sound ends after {seconds:.1f} s of the film's {video.seconds:.1f} s"
