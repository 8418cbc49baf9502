"""Reconstruct the request that reproduces a job's video, and find the files that were uploaded with it."""

import math
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Literal, TypedDict, cast

from pydantic import Field

from aiprod_components.errors import ConflictError, InvalidRequestError, ModerationError, NotFoundError, shown
from aiprod_components.families.base import Family, listing_loras_once
from aiprod_components.pipelines import SCHEDULE_FIELDS, with_defaults
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.features.shots import request_of
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.pipelines.request.film import PREVIOUS_FRAME, Film
from aiprod_components.pipelines.request.storage import PLUGINS, UPLOAD_TYPES_BY_KEY, dump_request, load_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import describe
from deployments.config.settings import ApiArgs
from deployments.jobs.records import COMPLETED, IS_PARTIAL, Job
from deployments.service.content import Content
from deployments.service.input_videos import awaited_ids
from deployments.service.job_plans import add_moderation_steps
from deployments.service.parsing.films import SHOT_FILE, SHOTS
from deployments.service.parsing.job_options import inherited_options
from deployments.service.parsing.planned_request import RENAMED
from deployments.service.parsing.request_reader import RequestReader
from deployments.storage.artifacts import ArtifactStore, upload_key

# Fields that are included even if they equal the default. If left out, they would be drawn at random or derived from the media.
ALWAYS_INCLUDED_FIELDS = ("prompt", "seed", "num_frames", "frame_rate", "width", "height")
# A stored request keeps a strength inside its media field, but clients send the strength in a separate field.
# This maps each media field to that separate field.
STRENGTH_FIELDS = {"image": "image_strength", "reference_video": "reference_strength"}
# Maps the kinds of media, as the database spells them, to the names that clients see.
MEDIA_KIND_NAMES = {"picture": "image", "footage": "video", "sound": "audio"}
# The request fields that configure the sampler.
SAMPLER_FIELDS = ("num_inference_steps", "guidance_scale", "guidance_scale_2", "flow_shift", "boundary_ratio", "sampler", "scheduler")

Fields = dict[str, Any]


class StoredStep(TypedDict):
    """A step of a job's plan."""

    name: str
    stage: str
    inputs: list[str]
    cost: float


class StoredRequest(TypedDict):
    """The request that reproduces a video, including its seed."""

    id: str
    object: Literal["video.request"]
    path: Annotated[str, Field(description="The path to POST the request to: `/v1/videos`, or the path for extensions or remixes.")]
    fields: Annotated[Fields, Field(description="The request's body, without the settings that equal the model's defaults.")]
    files: Annotated[
        dict[str, str],
        Field(description="The files to upload with the request, in a form. Maps each file's name to `image`, `video` or `audio`."),
    ]
    steps: Annotated[list[StoredStep] | None, Field(description="The request's plan; null if the model now refuses the request.")]
    max_extension_seconds: Annotated[float, Field(description="The most seconds that an extension can add; 0 if none is possible.")]


@listing_loras_once()
def describe_stored(job: Job, reader: RequestReader, args: ApiArgs) -> StoredRequest:
    """Describe a job's request without reading its files. Raises NotFoundError if its model is gone."""
    reader.check_error(job.family)
    if job.family not in reader.families:
        raise NotFoundError(f"model {job.family} of video {job.id} is not served any more", field="model")
    family = reader.families[job.family]
    # Planning reads only each file's shape, which the stored record has. So a file's digest is passed in place of its bytes.
    request = load_request(job.record, media=str.encode, family=family)
    path, fields, files = _rebuild_request(job, request, reader.families)
    if job.shown.get(IS_PARTIAL):
        fields["allow_partial"] = True
    can_be_extended = job.status == COMPLETED and not job.is_draft
    return {
        "id": job.id,
        "object": "video.request",
        "path": path,
        "fields": fields,
        "files": files,
        "steps": _plan_steps(request, family, reader, args),
        "max_extension_seconds": _max_extension(request, family, reader.families) if can_be_extended else 0.0,
    }


def sampling_of(request: VideoRequest) -> dict[str, float | str]:
    """Return the sampler settings of a request, whether the client gave them or they are defaults."""
    fields = dict(request)
    if sigmas := fields.get("sigmas"):  # they replace the schedule
        fields |= dict.fromkeys(SCHEDULE_FIELDS) | {"num_inference_steps": len(sigmas) - 1}
    return {name: fields[name] for name in SAMPLER_FIELDS if fields.get(name) is not None}


def find_upload(job: Job, name: str, store: ArtifactStore) -> Content:
    """Find a file of a job's request by its name there. Raises NotFoundError or ConflictError."""
    if job.error is not None and job.error["code"] == ModerationError.code:
        raise ConflictError(f"moderation has refused video {job.id}, so its files are not shown; send them again", field="video_id")
    uploads = {place: digest for place, _, digest in _uploads(job.record)}
    if name not in uploads:
        there = f"its files are {', '.join(uploads)}" if uploads else "it has none"
        raise NotFoundError(f"the request of video {job.id} has no file {shown(name)}; {there}", field="name")
    if awaited := awaited_ids(job).get(uploads[name]):
        raise ConflictError(f"the file {name} of video {job.id} is to be {awaited}, which it has not got", field="name")
    key = upload_key(job.id, uploads[name])
    if (stat := store.stat(key)) is None:
        raise NotFoundError(f"the file {name} of video {job.id} does not exist any more", field="name")
    return Content(name, key, "application/octet-stream", stat.size, stat.etag, store)


def _rebuild_request(job: Job, request: VideoRequest, families: Mapping[str, Family]) -> tuple[str, Fields, dict[str, str]]:
    """Return the path, the fields and the files of the request. No plain one has the chunks of an extension."""
    if not job.record.get("extends"):
        files = {place: MEDIA_KIND_NAMES[kind] for place, kind, _ in _uploads(job.record)}
        fields = _film_fields(request, job.family, families) if isinstance(request, Film) else _video_fields(request, families[job.family])
        _name_awaited_videos(job, fields, files)
        return "/v1/videos", {**fields, **inherited_options(job)}, files
    if job.extended_from is None:
        return f"/v1/videos/{job.id}/remix", {"prompt": request.prompt}, {}
    seconds = (request.num_frames - job.record["extends"][-1]) / request.frame_rate
    return "/v1/videos/extensions", {"video": {"id": job.extended_from}, "prompt": request.prompts[-1], "seconds": seconds}, {}


def _video_fields(request: VideoRequest, family: Family) -> Fields:
    needed = _without_defaults(request, family)
    of_plugins = request.model_dump(mode="json", include=set(family.plugins.field_names))
    fields = _client_fields({name: value for name, value in needed.items() if name not in of_plugins})
    return {"model": f"{family.name}/{request.pipeline}", **fields, **{name: value for name, value in of_plugins.items() if name in needed}}


def _film_fields(film: Film, model: str, families: Mapping[str, Family]) -> Fields:
    shots: list[Fields] = []
    for shot in film.shots:
        fields = shot.model_dump(exclude_defaults=True, exclude={"model", "request", "video"})
        shots.append(fields if shot.request is None else _video_fields(*request_of(shot, families)) | fields)
    volume = {} if film.sound_volume == 1 else {"sound_volume": film.sound_volume}
    return {"prompt": film.prompt, "model": model, "seed": film.seed, **volume, SHOTS: shots}


def _name_awaited_videos(job: Job, fields: Fields, files: dict[str, str]) -> None:
    """Move the files that a job still waits for out of `files`, and name their videos in `fields`."""
    ids = awaited_ids(job)
    awaited = {place: ids[digest] for place, _, digest in _uploads(job.record) if digest in ids}
    for place, video in awaited.items():
        del files[place]
        in_shot = SHOT_FILE.fullmatch(place)
        own, name = (fields[SHOTS][int(in_shot[1])], in_shot[2]) if in_shot else (fields, place)
        rows = (row for value in own.values() if isinstance(value, list) for row in value if isinstance(row, dict))
        if (row := next((row for row in rows if row.get("file") == name), None)) is None:
            own[name] = video
        else:
            del row["file"]
            row["file_id"] = video


def _without_defaults(request: VideoRequest, family: Family) -> Fields:
    """Return the record without the fields that make no difference. Some defaults are refused beside other fields."""

    def complete(given: Fields) -> VideoRequest | None:
        try:
            return with_defaults(request.pipeline, given, family=family).drop_unused_defaults(given)
        except InvalidRequestError:
            return None

    needed = {name: value for name, value in request if value is not None and name != "pipeline"}
    whole = complete(needed)
    for name in [name for name in needed if name not in ALWAYS_INCLUDED_FIELDS]:
        others = {other: value for other, value in needed.items() if other != name}
        if whole is not None and complete(others) == whole:
            needed = others
    record, _ = dump_request(request)  # it lacks some values that are the class's defaults, but not the model's
    return {name: record.get(name, value) for name, value in needed.items()}


def _client_fields(record: Fields) -> Fields:
    """Give a record's fields the names of a body. Lists name their files, and other files go by their fields' names."""
    fields: Fields = {}
    for name, value in record.items():
        if name in ("width", "height"):
            fields["size"] = f"{record['width']}x{record['height']}"
        elif not any(_uploads({name: value})):
            fields[RENAMED.get(name, name)] = _without_empty_lists(value)
        elif isinstance(value, list):
            rows = enumerate(cast("list[Fields]", value))
            fields[name] = [{"file": f"{name}_{index}", **_settings_of(row)} for index, row in rows]
        elif name in STRENGTH_FIELDS and value["strength"] != 1:
            fields[STRENGTH_FIELDS[name]] = value["strength"]
    return fields


def _without_empty_lists(value: Any) -> Any:
    return {name: inner for name, inner in cast(Fields, value).items() if inner != []} if isinstance(value, dict) else value


def _settings_of(row: Fields) -> Fields:
    return {name: value for name, value in row.items() if name not in (*UPLOAD_TYPES_BY_KEY, "known")}


def _uploads(record: Fields) -> Iterator[tuple[str, str, str]]:
    """Yield the name in a body, the kind and the digest of each file."""
    for name, value in record.items():
        if name == SHOTS:
            yield from _uploads_of_shots(value)
        if name in (PLUGINS, SHOTS):
            continue
        places: Fields = {RENAMED.get(name, name): value}
        if isinstance(value, list):
            places = {f"{name}_{index}": row for index, row in enumerate(cast("list[Any]", value))}
        for place, medium in places.items():
            for kind in UPLOAD_TYPES_BY_KEY:
                if isinstance(medium, dict) and kind in medium:
                    stored = cast(Fields, medium)[kind]  # inside a part with its settings, or by itself
                    yield place, kind, stored if isinstance(stored, str) else stored[kind]


def _uploads_of_shots(shots: list[Fields]) -> Iterator[tuple[str, str, str]]:
    for index, shot in enumerate(shots):
        for place, kind, digest in _uploads(shot["request"] or {"video": shot["video"]}):
            if digest != PREVIOUS_FRAME.digest:
                yield f"{SHOTS}.{index}.{place}", kind, digest


def _plan_steps(request: VideoRequest, family: Family, reader: RequestReader, args: ApiArgs) -> list[StoredStep] | None:
    try:
        plan = add_moderation_steps(plan_video(request, family=family, families=reader.families), request, args=args)
    except InvalidRequestError:  # as when its LoRA was deleted; the settings are still of use
        return None
    steps = describe(plan)["steps"]
    return [StoredStep(name=step["name"], stage=step["stage"], inputs=step["inputs"], cost=step["cost"]) for step in steps]


def _max_extension(request: VideoRequest, family: Family, families: Mapping[str, Family]) -> float:
    """Return the most seconds for which an extension is planned. Its reference, audio or flow may end first."""

    def is_refused(num_frames: int) -> bool:
        try:
            longer = extend_request(request, prompt=request.prompt, num_frames=num_frames, family=family)
            plan_video(longer, family=family, families=families)
        except InvalidRequestError:
            return True
        return False

    step = family.grid.time
    lengths = range(step, family.limits.max_frames - request.num_frames + 1, step)
    if not lengths or is_refused(lengths[0]):
        return 0.0
    possible = bisect_left(lengths, True, key=is_refused) if is_refused(lengths[-1]) else len(lengths)
    return math.floor(100 * lengths[possible - 1] / request.frame_rate) / 100
