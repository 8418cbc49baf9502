"""Read the body of a film: a request with `shots`.

Each shot is the body of a video, or names a given video. The film's body has a few fields of its own. All its other fields and
files are the defaults of its shots. In a multipart body, `shots.2.input_reference` is the file `input_reference` of the third shot.
"""

import random
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Literal, Protocol

from pydantic import BaseModel, ConfigDict, Field

from aiprod_components.calls.films import FilmCall
from aiprod_components.errors import AiprodError, InvalidRequestError, shown
from aiprod_components.families.base import Family
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines import PIPELINES, default_pipeline, fields_of
from aiprod_components.pipelines.request.field_errors import validated
from aiprod_components.pipelines.request.film import MAX_SHOTS, PREVIOUS_FRAME, Film, Shot, about_shot, in_shot
from aiprod_components.pipelines.request.storage import dump_with_uploads
from aiprod_components.pipelines.request.video_request import MAX_SEED
from aiprod_components.stages import stages_of
from aiprod_components.values import InputImage, VideoShape
from deployments.service.parsing.body import MAX_MULTIPART_BYTES, Body, parse_text
from deployments.service.parsing.defaults import set_in_other_words
from deployments.service.parsing.job_options import JobFields
from deployments.service.parsing.other_clients import translate
from deployments.service.parsing.planned_request import PlannedRequest, plan_request, refuse_losses
from deployments.service.parsing.shapes import SHAPE_FIELDS
from deployments.service.parsing.uploads import MEDIA_NAMES, AudioReference, FootageReference, Uploads, unwrap_media

SHOTS = "shots"
VIDEO = "video"  # the field of a shot that is given. It is read as a body's `reference_video`, the field for videos
AS_MEDIUM = "reference_video"
SHOT_FILE = re.compile(r"shots\.(\d{1,3})\.(.+)")
JOINTS = ("continues", "fade_seconds")  # the first shot takes no default for these
NEUTRAL = {"draft": False, "output_format": "mp4"}  # the only values that a shot can have
NOT_FOR_SHOTS = {
    SHOTS: "list all shots in the film",
    "draft": "ask for fewer steps or a smaller size instead",
    "output_format": "a film is an mp4",
    **dict.fromkeys(JobFields.model_fields, "set it beside shots, for the whole film"),
}


class VideoReader(Protocol):
    """Reads the body of one video: the `RequestReader`, whose module imports this one."""

    families: Mapping[str, Family]

    def find_family(self, model: str) -> Family: ...

    def family_of(self, body: Body) -> Family: ...

    def plan(self, body: Body) -> PlannedRequest: ...


class FilmFields(JobFields):
    """The body of a film. Any field of a video that is not listed here is the default of each shot."""

    prompt: str = Field(default="", description="The film's title, and the default of each shot.")
    model: str = Field(default="", description="The model that encodes the film, and the default of each shot.")
    seed: int = Field(default_factory=lambda: random.getrandbits(32), ge=0, le=MAX_SEED, description="The default of each shot.")
    sound: AudioReference | None = Field(default=None, description="Music, which is mixed with the audio of the shots.")
    sound_volume: float = Field(default=1.0, ge=0, le=4, description="The factor by which the music is amplified.")
    mute: bool = Field(default=False, description="The default of each shot. With `sound`, only the music is heard.")
    output_format: Literal["mp4"] = "mp4"
    allow_partial: bool = Field(default=False, description="Make the film even if a part of its input cannot be used.")


class ShotFields(BaseModel):
    """A shot of a film. It also takes the fields of a video, such as `prompt` and `model`, unless it has `video`."""

    model_config = ConfigDict(extra="forbid", frozen=True, hide_input_in_errors=True)

    continues: bool = Field(default=False, description="Begin with the last frame of the shot before.")
    fade_seconds: float = Field(default=0.0, ge=0, le=10, description="Cross-fade from the shot before for so long; 0 is a cut.")
    mute: bool = Field(default=False, description="Leave out the shot's own audio.")


class GivenShotFields(ShotFields):
    """A shot that is an upload or an earlier video."""

    reference_video: FootageReference | None = None
    seconds: float | None = Field(default=None, gt=0, allow_inf_nan=False, description="Use only the video's beginning.")


def film_schema() -> dict[str, Any]:
    """Return the JSON schema of a film's body."""
    own = ShotFields.model_json_schema()
    given = {
        VIDEO: {"type": ["string", "object"], "description": "Instead of a prompt: the id of one of your videos, or a `video_url`."},
        "seconds": {"type": ["string", "number"], "description": "The shot's length. Of `video`, the beginning is used."},
    }
    shot = {**own, "title": "Shot", "properties": own["properties"] | given, "additionalProperties": True}
    shots = {
        "type": "array",
        "items": {"$ref": "#/$defs/Shot"},
        "minItems": 1,
        "maxItems": MAX_SHOTS,
        "description": "The shots, in order.",
    }
    film = FilmFields.model_json_schema()
    return film | {
        "title": "FilmRequest",
        "properties": {SHOTS: shots, **film["properties"]},
        "required": [SHOTS],
        "additionalProperties": True,
        "$defs": {**film["$defs"], "Shot": shot},
    }


def split_film(body: Body, *, as_json: Callable[[Body], Body]) -> Body:
    """Return a film's own body, with those of its shots. `as_json` converts the body of one video. Raises InvalidRequestError."""
    listed = parse_text(body.fields[SHOTS], field=SHOTS)
    if not isinstance(listed, list) or not 0 < len(listed) <= MAX_SHOTS:
        given = len(listed) if isinstance(listed, list) else shown(listed)
        raise InvalidRequestError(f"shots must be a list of 1 to {MAX_SHOTS} objects, got {given}", field=SHOTS)
    own = {name: value for name, value in body.fields.items() if name in FilmFields.model_fields}
    own.setdefault("seed", FilmFields().seed)
    shared = (SHOTS, "sound", "sound_volume", "output_format", *JobFields.model_fields)
    defaults = {name: value for name, value in (body.fields | own).items() if name not in shared}
    files_by_shot = _files_by_shot(body, len(listed))
    default_files = {name: data for name, data in body.files.items() if name != "sound" and not SHOT_FILE.fullmatch(name)}
    shots: list[Body] = []
    unused = (defaults.keys() | default_files.keys()) - {*own, *JOINTS}
    for index, (fields, files) in enumerate(zip(listed, files_by_shot, strict=True)):
        with in_shot(index):
            if not isinstance(fields, dict | None):
                raise InvalidRequestError(f'must be an object such as {{"prompt": "a red ball"}}, got {shown(fields)}')
            sent = translate(Body(fields or {}, files, body.is_json))
            inherited = {name: value for name, value in defaults.items() if index or name not in JOINTS}
            shot, taken = _shot_body(sent, Body(inherited, default_files), as_json)
            shots.append(shot)
            unused -= taken
    if (size := sum(shot.count_bytes() for shot in shots)) > MAX_MULTIPART_BYTES:
        problem = f"the shots have {size} bytes of files, with each shared one counted for each shot; the limit is {MAX_MULTIPART_BYTES}"
        raise InvalidRequestError(problem, field=SHOTS, hint="use smaller files")
    # A setting that every shot overrides is no loss.
    if lost := unused if all(map(_is_given, shots)) else unused & {*MEDIA_NAMES, *default_files}:
        raise InvalidRequestError(f"{min(lost)} is a default for the shots, and none takes it; leave it out", field=min(lost))
    if "sound_volume" in own and "sound" not in (*own, *body.files):
        raise InvalidRequestError("sound_volume needs music; send sound too", field="sound_volume")
    music = {name: data for name, data in body.files.items() if name == "sound"}
    return replace(body, fields=unwrap_media(own), files=music, shots=tuple(shots))


def _files_by_shot(body: Body, count: int) -> list[dict[str, bytes]]:
    files: list[dict[str, bytes]] = [{} for _ in range(count)]
    for name, data in body.files.items():
        if match := SHOT_FILE.fullmatch(name):
            if int(match[1]) >= count:
                raise InvalidRequestError(f"{name} is the file of no shot; they are counted from 0 to {count - 1}", field=name)
            files[int(match[1])][match[2]] = data
    return files


def _shot_body(sent: Body, defaults: Body, as_json: Callable[[Body], Body]) -> tuple[Body, set[str]]:
    """Return a shot's whole body, and the names of the film's defaults that it has taken."""
    names = {*sent.fields, *sent.files}
    if VIDEO in names:
        return _given_body(sent, defaults), set()
    if not validated(ShotFields, _only(ShotFields, sent.fields)).continues:
        names.discard("continues")
    replaced = names | set_in_other_words(names) | ({"pipeline"} if "model" in names else set())
    inherited = {name: value for name, value in defaults.fields.items() if name not in replaced}
    model, _, pipeline = str(inherited.get("model")).rpartition("/")
    if "pipeline" in names and model and pipeline in PIPELINES:
        inherited["model"] = model
    files = {name: data for name, data in defaults.files.items() if name not in replaced}
    fields = {name: value for name, value in (inherited | sent.fields).items() if not _is_neutral(name, value)}
    if refused := next((name for name in NOT_FOR_SHOTS if name in fields), None):
        raise InvalidRequestError(f"{refused} is not for a shot", field=refused, hint=NOT_FOR_SHOTS[refused])
    of_shot = _only(ShotFields, fields)
    video = as_json(replace(sent, fields={name: value for name, value in fields.items() if name not in of_shot}, files=files | sent.files))
    return replace(video, fields=video.fields | of_shot), {*inherited, *files}


def _is_neutral(name: str, value: Any) -> bool:
    return name in NEUTRAL and parse_text(value, field=name) == NEUTRAL[name]


def _given_body(sent: Body, defaults: Body) -> Body:
    if AS_MEDIUM in (*sent.fields, *sent.files):
        raise InvalidRequestError(f"{AS_MEDIUM} is not for a shot that has {VIDEO}; leave one of them out", field=AS_MEDIUM)
    fields, files = ({AS_MEDIUM if name == VIDEO else name: value for name, value in each.items()} for each in (sent.fields, sent.files))
    if isinstance(video := fields.get(AS_MEDIUM), dict) and video.keys() == {"id"}:  # as edits and extensions name a video
        fields[AS_MEDIUM] = {"file_id": video["id"]}
    inherited = {name: value for name, value in defaults.fields.items() if name in ("mute", "fade_seconds")}
    return Body(unwrap_media(inherited | fields), files, sent.is_json, sent_as={AS_MEDIUM: VIDEO})


def _only(model: type[BaseModel], fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name in model.model_fields}


def _is_given(shot: Body) -> bool:
    return shot.sent_as.get(AS_MEDIUM) == VIDEO


@contextmanager
def errors_of_shot(index: int, shot: Body) -> Iterator[None]:
    """Let errors name a shot, and its given video as the client does."""
    with in_shot(index):
        try:
            yield
        except AiprodError as error:
            if _is_given(shot) and error.field:
                error.field = error.field.replace(AS_MEDIUM, VIDEO)
                error.problem = error.problem.replace(AS_MEDIUM, VIDEO)
            raise


def plan_film_body(body: Body, reader: VideoReader) -> PlannedRequest:
    """Validate and plan what `split_film` returned, once its media are fetched. Raises InvalidRequestError."""
    options = validated(FilmFields, body.fields)
    shots: list[Shot] = []
    generated: list[PlannedRequest] = []
    warnings: list[str] = []
    # Generated shots are read in order, since the first sets the film's size and rate.
    for index, sent in enumerate(body.shots):
        with errors_of_shot(index, sent):
            if _is_given(sent):
                shots.append(_given_shot(sent))
            else:
                shot, planned = _generated_shot(sent, reader, earlier=shots, first=next(iter(generated), None))
                shots.append(shot)
                generated.append(planned)
                warnings += (about_shot(index, warning) for warning in (*planned.losses, *planned.warnings))
            _check_joint(shots[-1], is_first=index == 0)
    shape = _finished_shape(generated[0]) if generated else _shape_of_given(shots[0])
    music = Uploads({"sound": options.sound}, body).read()
    prompt = options.prompt or (generated[0].request.prompt if generated else "given videos")
    own = {"prompt": prompt, "seed": options.seed, "shots": tuple(shots), "sound_volume": options.sound_volume}
    film = validated(Film, own | vars(shape) | music)
    family = _film_family(options.model, generated, reader)
    planned = plan_request(film, family=family, families=reader.families, options=options, warnings=warnings)
    refuse_losses((loss for loss in planned.losses if not loss.startswith("shots.") or loss.field == SHOTS), allowed=options.allow_partial)
    assert planned.plan.shape is not None
    film = film.model_copy(update={"num_frames": planned.plan.shape.num_frames})
    input_videos = tuple(dict.fromkeys(video for each in (body, *body.shots) for video in each.input_videos))
    return replace(planned, request=film, input_videos=input_videos)


def _given_shot(body: Body) -> Shot:
    if unknown := body.fields.keys() - GivenShotFields.model_fields.keys():
        raise InvalidRequestError(f"{min(unknown)} is not for a shot that has {VIDEO}; leave one of them out", field=min(unknown))
    fields = validated(GivenShotFields, body.fields)
    media = Uploads({AS_MEDIUM: fields.reference_video}, body).read()
    if others := media.keys() - {AS_MEDIUM}:
        raise InvalidRequestError(f"a shot that has {VIDEO} takes no other file, got {min(others)}; leave it out")
    return Shot(video=media[AS_MEDIUM].footage, **fields.model_dump(exclude={AS_MEDIUM}))


def _generated_shot(body: Body, reader: VideoReader, *, earlier: list[Shot], first: PlannedRequest | None) -> tuple[Shot, PlannedRequest]:
    """Read a shot that a model makes. `first` is the film's first such shot."""
    fields = validated(ShotFields, _only(ShotFields, body.fields))
    body = replace(body, fields={name: value for name, value in body.fields.items() if name not in ShotFields.model_fields})
    family = reader.family_of(body)
    if first is not None and first.family is family and body.fields.keys().isdisjoint(("size", *SHAPE_FIELDS)):
        body = replace(body, fields=body.fields | {"size": f"{first.request.video.width}x{first.request.video.height}"})
    if first is not None and first.family is family and body.fields.keys().isdisjoint(("fps", AS_MEDIUM)) and AS_MEDIUM not in body.files:
        body = replace(body, fields=body.fields | {"fps": first.request.frame_rate})
    if fields.continues and earlier:
        body = _continuing(body, family, shape=_shape_of_given(earlier[-1]) if first is None else _finished_shape(first))
    planned = reader.plan(body)
    return Shot(model=family.name, request=dump_with_uploads(planned.request), **fields.model_dump()), planned


def _continuing(body: Body, family: Family, *, shape: VideoShape) -> Body:
    """Return a shot's body with a placeholder as its first frame."""
    if "image" not in fields_of(default_pipeline(family), family):
        raise InvalidRequestError(f"continues: {family.name} takes no first frame", field="continues", hint="name a model that does")
    if given := {"input_reference", "first_frame_model"}.intersection((*body.fields, *body.files)):
        raise InvalidRequestError(f"continues and {min(given)} both give the first frame; leave one out", field="continues")
    placeholder = InputImage(PREVIOUS_FRAME.data, shape.width / shape.height)
    body = replace(body, placeholders={**body.placeholders, placeholder.data: placeholder})
    return body.with_files({"input_reference": placeholder.data})


def _check_joint(shot: Shot, *, is_first: bool) -> None:
    if is_first and (shot.continues or shot.fade_seconds):
        field = "continues" if shot.continues else "fade_seconds"
        raise InvalidRequestError(f"{field} joins a shot with the one before, and this is the first; leave it out", field=field)
    if shot.continues and shot.video is not None:
        raise InvalidRequestError("continues is for a shot that a model makes; leave it out", field="continues")
    if shot.continues and shot.fade_seconds:
        raise InvalidRequestError("a shot that continues has no seam to fade; leave fade_seconds out", field="fade_seconds")


def _finished_shape(planned: PlannedRequest) -> VideoShape:
    return _with_even_sides(planned.plan.shape or planned.request.finished_video)


def _shape_of_given(shot: Shot) -> VideoShape:
    assert shot.video is not None
    shape = probe_footage(shot.video)
    return _with_even_sides(VideoShape(1, shape.height, shape.width, round(shape.frame_rate, 3)))


def _with_even_sides(shape: VideoShape) -> VideoShape:
    return replace(shape, height=max(shape.height // 2 * 2, 2), width=max(shape.width // 2 * 2, 2))


def _film_family(model: str, generated: list[PlannedRequest], reader: VideoReader) -> Family:
    """Return the model whose decoder encodes the film: the named one, or else that of a shot. One on another server has none."""
    named = [reader.find_family(model)] if model else []
    of_shots = sorted((each.family for each in generated), key=lambda family: family.watermark is None)
    for family in (*named, *of_shots, *reader.families.values()):
        if FilmCall.stage in stages_of(family):
            return family
    raise InvalidRequestError("a film is joined by a model's decoder, and all models here run on other servers", field=SHOTS)
