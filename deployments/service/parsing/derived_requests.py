"""Plan requests that build on a finished video: remixes, extensions, edits, and the finishing of a draft."""

import json
import math
from collections.abc import Callable, Mapping
from dataclasses import replace

from pydantic import BaseModel, Field

from aiprod_components.errors import InvalidRequestError, MissingArtifactError, NotFoundError, shown
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.request.derived import as_extendable, extend_request, remix_request, source_of
from aiprod_components.pipelines.request.field_errors import validated
from aiprod_components.pipelines.request.nearest_sizes import nearest
from aiprod_components.pipelines.request.storage import PLUGINS
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.values import NPY
from deployments.jobs.records import LIVE, Job
from deployments.service.documents.videos import requested_of
from deployments.service.job_plans import load_job_request, read_within_budget
from deployments.service.parsing.body import Body, drop_unknown_empty
from deployments.service.parsing.job_options import JobFields, inherited_options
from deployments.service.parsing.other_clients import errors_as_sent, translate
from deployments.service.parsing.planned_request import PlannedRequest, plan_request, refuse_losses
from deployments.service.parsing.request_reader import (
    AllowPartial,
    RequestReader,
    Seconds,
    Strict,
    changed_seconds,
    client_names,
    describe_changes,
)
from deployments.service.parsing.shapes import SHAPE_FIELDS
from deployments.service.parsing.uploads import unwrap_medium
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.artifacts import file_key
from deployments.storage.stores import Storage

REFERENCE = "reference_video"  # the request field for the video that an edit changes
# An edit inherits `size`, `num_frames` and `fps` from its source video, unless the request's body sets them.
# A field is not inherited either if the body sets one of the fields that are listed with it. For example, `size` is not
# inherited if the body sets `width`, and `num_frames` is not inherited if the body chooses a `model`.
INHERITED_UNLESS_SET = {"size": ("width", "height", *SHAPE_FIELDS), "num_frames": ("seconds", "fps", "model"), "fps": ()}

RequestWithWarnings = tuple[VideoRequest, list[str]]  # a new request, and warnings for its client


class FinishFields(JobFields):
    """The body of a request to finish a draft. The body is optional."""


class RemixFields(JobFields):
    """The body of a remix."""

    prompt: str = Field(min_length=1, description="What the new video shows.")
    allow_partial: AllowPartial = False


class ExtensionFields(RemixFields):
    """The body of an extension."""

    seconds: Seconds = Field(le=86_400, description="How many seconds to add; the nearest that the model can make.")
    strict: Strict = False


def split_source(body: Body) -> tuple[str | None, Body]:
    """Take the field `video`, the source of an edit or extension, out of a body. Return the source's id and the rest of the body.

    If `video` is a file or a URL instead of an id, the returned id is None, and the video moves to the field `reference_video`.
    """
    body = translate(body)  # converts the fields of other APIs, such as SGLang's, to ours
    fields = dict(body.fields)
    files = dict(body.files)
    video = unwrap_medium(fields.pop("video", None), "video_url")
    if "video" in files and video is None:
        files[REFERENCE] = files.pop("video")
        return None, replace(body, fields=fields, files=files, is_edit=True)
    if isinstance(video, Mapping) and set(video) == {"file_id"} and str(video["file_id"]).startswith("video_"):
        video = {"id": video["file_id"]}
    if isinstance(video, Mapping) and set(video) in ({"video_url"}, {"file_id"}):
        return None, replace(body, fields={**fields, REFERENCE: dict(video)}, is_edit=True)
    if isinstance(video, Mapping) and set(video) == {"id"} and isinstance(video["id"], str):
        return video["id"], replace(body, fields=fields)
    given = "nothing" if video is None else shown(video)
    raise InvalidRequestError(f'video must be {{"id": …}} of one of your videos, or a file in a multipart body, got {given}', field="video")


class DerivedRequests:
    """Plans requests that derive from a finished job. Every method blocks, and charges the files that it reads to `charge`."""

    def __init__(self, reader: RequestReader, storage: Storage, charge: ChargeBytes) -> None:
        self._reader = reader
        self._storage = storage
        self._charge = charge

    def remix(self, source: Job, body: Body) -> PlannedRequest:
        """Plan the source's request with another prompt."""
        fields = _validate(RemixFields, body)
        return self._plan(source, fields, lambda request, family: (remix_request(request, prompt=fields.prompt), []))

    def finish(self, draft: Job, body: Body) -> PlannedRequest:
        """Plan the full video of a draft: the draft's request with `draft` turned off."""
        fields = _validate(FinishFields, body)
        planned = self._plan(draft, fields, lambda request, family: (request.model_copy(update={"draft": False}), []))
        as_draft = planned.request.model_copy(update={"draft": True})
        begun = plan_request(as_draft, family=planned.family, families=self._reader.families, options=JobFields())
        # The stored request has the fitted values, so only the draft's warnings tell what was changed.
        changes = [each for each in requested_of(draft)["warnings"] if each not in (*planned.warnings, *begun.warnings)]
        return replace(planned, finishes=(draft.id, begun.plan), warnings=(*changes, *planned.warnings))

    def extend(self, source: Job, body: Body) -> PlannedRequest:
        """Plan a longer video that begins with the source."""
        fields = _validate(ExtensionFields, body)

        def extend(request: VideoRequest, family: Family) -> RequestWithWarnings:
            rate = as_extendable(request, family).frame_rate
            step = family.grid.time
            frames_left = family.limits.max_frames - request.num_frames
            possible = range(step, frames_left + 1, step)
            if possible and fields.seconds * rate > frames_left:
                longest = math.floor(100 * possible[-1] / rate) / 100
                raise InvalidRequestError(f"seconds must be at most {longest:g} for this video, got {fields.seconds:g}", field="seconds")
            num_frames = nearest(fields.seconds * rate, possible or (step,))
            warnings = describe_changes(
                changed_seconds(fields.seconds, num_frames=num_frames, rate=rate), family=family, strict=fields.strict
            )
            with client_names({"num_frames": "seconds"}):
                return extend_request(request, prompt=fields.prompt, num_frames=num_frames, family=family), warnings

        planned = self._plan(source, fields, extend)
        begun = source_of(as_extendable(planned.request, planned.family), planned.family)
        source_plan = plan_video(begun, family=planned.family, families=self._reader.families)
        return replace(planned, extends=(source.id, source_plan), awaits_source=source.status in LIVE)

    def edit_body(self, source: Job, body: Body) -> Body:
        """Return the body of a request whose reference video is the source."""
        requested = requested_of(source)
        if REFERENCE in body.fields or REFERENCE in body.files:
            raise InvalidRequestError(f"video and {REFERENCE} both name the video to edit; leave one out", field=REFERENCE)
        if requested["size"] is None:
            raise InvalidRequestError(
                f"video {source.id} is an audio file; download it, and send it as sound of a new video instead", field="video"
            )
        if requested["num_frames"] == 1:
            raise InvalidRequestError(f"video {source.id} is a still; send it as input_reference of a new video instead", field="video")
        if source.record.get("output_format") == NPY:
            raise InvalidRequestError(f"video {source.id} is an npy file; make it as mp4 with the same seed, and edit that", field="video")
        inherited = {
            name: value for name, value in _edit_shape(source).items() if body.fields.keys().isdisjoint(INHERITED_UNLESS_SET[name])
        }
        defaults = {"model": source.family, **inherited, **inherited_options(source)}
        if source.status in LIVE:
            defaults[REFERENCE] = source.id  # named as a file, for which the job waits
        if not body.is_json:
            defaults = {name: value if isinstance(value, str) else json.dumps(value) for name, value in defaults.items()}
        files = body.files if source.status in LIVE else {**body.files, REFERENCE: self._video(source)}
        return replace(body, fields=defaults | body.fields, files=files, is_edit=True)

    def _plan(self, source: Job, fields: JobFields, change: Callable[[VideoRequest, Family], RequestWithWarnings]) -> PlannedRequest:
        self._reader.check_error(source.family)
        given = fields.model_dump(exclude_unset=True)
        fields = fields.model_copy(update=inherited_options(source) | given)
        if source.family not in self._reader.families:
            raise NotFoundError(f"model {source.family} of video {source.id} is not served any more", field="video")
        family = self._reader.families[source.family]
        with client_names():
            try:
                stored = load_job_request(source, family=family, storage=self._storage, charge=self._charge)
                request, warnings = change(stored, family)
            except MissingArtifactError as error:
                raise NotFoundError(f"the uploads of video {source.id} do not exist any more", field="video") from error
            planned = plan_request(request, family=family, families=self._reader.families, options=fields, warnings=warnings)
            if isinstance(fields, RemixFields) and planned.losses:
                accepted = plan_request(stored, family=family, families=self._reader.families, options=fields).losses
                refuse_losses((loss for loss in planned.losses if loss not in accepted), allowed=fields.allow_partial)
        return planned

    def _video(self, source: Job) -> bytes:
        assert source.output is not None, "a completed job has an output"
        try:
            return read_within_budget(file_key(source.output["prefix"], "video"), self._storage, self._charge)
        except MissingArtifactError as error:
            raise NotFoundError(f"the file of video {source.id} does not exist any more", field="video") from error


def _edit_shape(source: Job) -> Mapping[str, object]:
    """Return the size, length and rate that an edit inherits. Those that are missing follow from the file, as for an upload."""
    record = source.record
    delivered = requested_of(source)
    # Length and rate as they were asked for: at a doubled rate the model might not make as many.
    length = {"num_frames": record["num_frames"], "fps": record["frame_rate"]}
    if PLUGINS not in record:
        return {"size": delivered["size"], **length}
    # A plugin's stage may have enlarged the video, and would do so again. But what the model made no longer fits a cropped or retimed one.
    width, height = map(int, str(delivered["size"]).split("x"))
    has_same_aspect = width * record["height"] == height * record["width"]
    has_same_duration = abs(delivered["num_frames"] / delivered["fps"] * record["frame_rate"] - record["num_frames"]) < 1
    return ({"size": f"{record['width']}x{record['height']}"} if has_same_aspect else {}) | (length if has_same_duration else {})


def _validate[Model: BaseModel](kind: type[Model], body: Body) -> Model:
    """Validate a body's fields. Texts may stand for numbers, since a form has nothing else."""
    body = drop_unknown_empty(translate(body), known=kind.model_fields)
    if body.files:
        name = next(iter(body.files))
        raise InvalidRequestError(f"{name} is a file, and this request takes none; leave it out", field=name)
    with errors_as_sent(body):
        return validated(kind, body.fields)
