"""Validate a request's body, and turn it into a pipeline's request and its plan.

A body uses OpenAI's field names. A pipeline's request names some of these fields differently:

    in the body      in the request
    seconds          num_frames
    size             width and height
    input_reference  image
    fps              frame_rate

Other fields that a body can set have the same name in both, so a new pipeline needs no change here. `body_model` builds
the pydantic model that validates a body for one pipeline. Media come as data URLs or files (`uploads.py`).
"""

import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Annotated, Any, Self

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    ValidationError,
    WithJsonSchema,
    create_model,
)
from pydantic.fields import FieldInfo

from aiprod_components.errors import ConfigError, InvalidRequestError, UnavailableError, UnknownModelError, shown
from aiprod_components.families.base import Family
from aiprod_components.pipelines import (
    choose_pipeline,
    defaults_of,
    fields_of,
    parse_request,
    pipelines_of,
    request_classes,
    warn_of_guessed_settings,
)
from aiprod_components.pipelines.features.first_frame import can_generate_images
from aiprod_components.pipelines.generic import field_of
from aiprod_components.pipelines.native import Native
from aiprod_components.pipelines.request.field_errors import explain
from aiprod_components.pipelines.request.guided_request import GuidedRequest
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plugins import Plugins
from aiprod_components.plugins.entry_points import BUNDLED
from aiprod_components.values import Loss
from deployments.service.parsing.body import (
    JSON_BEGINS,
    Body,
    check_count,
    check_marks,
    child_values,
    drop_blanks,
    drop_unknown_empty,
    parse_text,
    restore_blanks,
    whole_numbers,
)
from deployments.service.parsing.films import SHOTS, plan_film_body, split_film
from deployments.service.parsing.job_options import JobFields
from deployments.service.parsing.media_fit import (
    at_clip_length,
    changed_span,
    clip_rate,
    cut_media,
    is_edit,
    rate_warnings,
    size_warnings,
    with_keyframe_last,
)
from deployments.service.parsing.model_names import ModelNames
from deployments.service.parsing.other_clients import FIELDS as OTHER_FIELDS
from deployments.service.parsing.other_clients import TURNED_OFF, ByModel, errors_as_sent, list_references, translate, translate_for
from deployments.service.parsing.planned_request import RENAMED, PlannedRequest, plan_request, refuse_losses
from deployments.service.parsing.shapes import FieldChange, Shape, split_shape
from deployments.service.parsing.uploads import MEDIA, MEDIA_NAMES, Uploads, unwrap_media

PART_OF = {"height": "size", "width": "size"}  # request fields that clients set through another field
# Request fields that clients cannot set. The server sets `extends` when it extends a video. That field is in RENAMED
# so that its errors name `video`, the field in which the client names the video to extend.
INTERNAL = ("extends",)
AUTO = "auto"  # `size: "auto"` means the same as leaving `size` out
SIZE_HELP = (
    "WIDTHxHEIGHT in pixels. If left out or `auto`, the video gets the aspect ratio of the input image or video, "
    "and as many pixels as the default size has."
)
# WIDTHxHEIGHT, also with spaces, another multiplication sign, or numbers such as 512.0.
SIZE = re.compile(r"\s*(\d{1,5})(?:\.0+)?\s*[xX×*]\s*(\d{1,5})(?:\.0+)?\s*")


def _read_seconds(value: Any) -> Any:
    return float(value) if isinstance(value, str) and re.fullmatch(r"\d{1,9}(\.\d{1,9})?", value) else value


def _read_size(value: str) -> str:
    if value.strip().lower() == AUTO:
        return AUTO
    sides = SIZE.fullmatch(value)
    if sides is None:
        raise ValueError('must be WIDTHxHEIGHT in pixels, such as "128x128", or "auto"')
    return f"{int(sides[1])}x{int(sides[2])}"


SECONDS_SCHEMA = {"type": ["string", "number"], "exclusiveMinimum": 0}
Seconds = Annotated[float, Field(gt=0, allow_inf_nan=False), BeforeValidator(_read_seconds), WithJsonSchema(SECONDS_SCHEMA)]


Strict = Annotated[bool, Field(description="Refuse a length or size that the model cannot make exactly, instead of taking the nearest.")]
AllowPartial = Annotated[
    bool,
    Field(
        title="Allow partial use of the input",
        description="Make the video even if part of the input cannot be used, such as the end of a long prompt or layers of a LoRA. "
        "By default such a request is refused.",
    ),
]
Size = Annotated[str, AfterValidator(_read_size)]


class VideoFields(JobFields):
    """The fields of a body that every pipeline has. `body_model` adds the pipeline's own."""

    model: str = Field(default="", description="A model family, or FAMILY/PIPELINE.")
    seconds: Seconds | None = Field(
        default=None, description="Length; the nearest that the model can make. Beside num_frames it must agree."
    )
    strict: Strict = False
    allow_partial: AllowPartial = False


@contextmanager
def client_names(renamed: Mapping[str, str] = RENAMED) -> Iterator[None]:
    """Let errors that name a request's field name the client's instead."""
    try:
        yield
    except InvalidRequestError as error:
        field = error.field or ""
        if (name := PART_OF.get(field) or renamed.get(field)) is None:
            raise
        is_subject = field not in PART_OF and re.match(rf"{field}\b", error.problem)
        problem = error.problem.replace(field, name, 1) if is_subject else f"{name}: {error.problem}"
        raise type(error)(problem, field=name, hint=error.hint, subcode=error.subcode) from error


# The names that mean something in every body, for this API or for the clients of other servers.
API_FIELDS = {
    *VideoFields.model_fields,
    *MEDIA_NAMES,
    *RENAMED.values(),
    *PART_OF.values(),
    "aspect_ratio",
    "resolution",
    SHOTS,
    *OTHER_FIELDS,
    *TURNED_OFF,
}


def check_plugin_fields(plugins: Plugins) -> None:
    """Raise ConfigError for a plugin's field whose name means something else in a request's body."""
    for use in plugins:
        if clash := next((name for name in use.fields_model.model_fields if name in API_FIELDS), None):
            raise ConfigError(f"plugin {use.name}: the API has a field {clash} already", hint=f"call it {use.name}_{clash}, for example")


def check_signature_fields(family: Family) -> None:
    """Raise ConfigError for a parameter of an untuned pipeline whose name means something else in a request's body."""
    # A model's own field goes before the rules for other servers' fields that depend on the model.
    taken = API_FIELDS - {*TURNED_OFF, *(name for name, rule in OTHER_FIELDS.items() if isinstance(rule, ByModel))}
    if (signature := family.signature) and (clash := next((name for name in map(field_of, signature.settings) if name in taken), None)):
        raise ConfigError(f"{signature.title} takes {clash}, and the API has such a field already", hint="rename it in a plugin's subclass")


def body_model(family: Family, pipeline: str) -> type[VideoFields]:
    """Make the model that validates a pipeline's request bodies: its fields under the client's names, with the family's defaults."""
    defaults = defaults_of(family, pipeline)
    known = fields_of(pipeline, family)
    own = {name: info for name, info in known.items() if name not in (*PART_OF, *MEDIA, *INTERNAL)}
    fields = {RENAMED.get(name, name): _with_default(info, defaults.get(name, info.default)) for name, info in own.items()}
    for name in MEDIA:
        if name in known:
            fields |= {
                field: kind
                for field, kind in MEDIA[name].items()
                if field not in request_classes(family)[pipeline].unsupported_fields(family)
            }
    for name in MEDIA:
        if filled := family.signature and family.signature.filled_by(name):
            own_name = RENAMED.get(name, name)
            arguments = ", then ".join(f"`{each.name}`" for each in filled)
            fields[own_name] = Annotated[fields[own_name], Field(description=f"The pipeline's {arguments}.")]
    for name, maximum in family.max_references.items():
        if name in fields:
            fields[name] = Annotated[fields[name], Field(max_length=maximum)]
    if "width" in known:
        size = Field(f"{defaults['width']}x{defaults['height']}", description=SIZE_HELP)
        fields = {"size": Annotated[Size, size], **fields}
    fields["model"] = _with_default(VideoFields.model_fields["model"], f"{family.name}/{pipeline}")
    return create_model(f"{pipeline}_fields", __base__=VideoFields, **fields)  # type: ignore[call-overload]


def _with_default(info: FieldInfo, default: Any) -> Any:
    chosen: dict[str, Any] = {"default": default} if info.default_factory is None else {"default_factory": info.default_factory}
    return Annotated[info.annotation, *info.metadata, Field(**chosen, title=info.title, description=info.description)]


Offer = tuple[str, str]  # the names of a family and of one of its pipelines


class RequestReader:
    """Reads request bodies for the served families.

    `load_errors` has the reasons why other families cannot be served.
    `default` is the family of bodies that name none: the first, unless set.
    `aliases` are the operator's further names of models.
    """

    def __init__(
        self,
        families: Mapping[str, Family],
        *,
        load_errors: Mapping[str, str] | None = None,
        default: str | None = None,
        aliases: Mapping[str, str] | None = None,
    ) -> None:
        for family in families.values():
            check_plugin_fields(family.plugins)
            check_signature_fields(family)
        self.families = families
        self.load_errors = load_errors or {}
        self._default = default or next(iter(families), "")
        self.names = ModelNames(
            families,
            unavailable=self.load_errors,
            default=self._default,
            aliases=aliases or {},
        )
        self._offered = [(family.name, pipeline) for family in families.values() for pipeline in pipelines_of(family)]
        # Built when they are first needed: a command reads one pipeline's request, and needs no schema.
        self._models: dict[Offer, type[VideoFields]] = {}
        self._schemas: dict[Offer, dict[str, Any]] = {}

    def prepare(self) -> Self:
        """Build all models and schemas now, so that no request of a server waits for one."""
        for key in self._offered:
            self._schema_of(key)
        return self

    @property
    def schemas(self) -> dict[Offer, dict[str, Any]]:
        """Return the JSON schema of each pipeline of each family."""
        return {key: self._schema_of(key) for key in self._offered}

    def _model_of(self, key: Offer) -> type[VideoFields]:
        if key not in self._models:
            name, pipeline = key
            self._models[key] = body_model(self.families[name], pipeline)
        return self._models[key]

    def _schema_of(self, key: Offer) -> dict[str, Any]:
        if key not in self._schemas:
            name, pipeline = key
            schema = _schema(self._model_of(key), self.families[name], pipeline=request_classes(self.families[name])[pipeline])
            if others := [other for other, family in self.families.items() if other != name and can_generate_images(family)]:
                _offer(others, schema["properties"].get("first_frame_model", {}))
            self._schemas[key] = schema
        return self._schemas[key]

    def as_json(self, body: Body) -> Body:
        """Return a body with our field names, and a form's texts as the values that JSON has. Raises what `plan` raises."""
        body = translate(body)
        if SHOTS in body.fields:
            return split_film(body, as_json=self.as_json)
        body = list_references(self.family_of(body), body)
        family, pipeline = self._choose(body)
        key = (family.name, pipeline)
        body = translate_for(family, body, known=self._model_of(key).model_fields)
        if not body.is_json:
            body = replace(body, fields=_parse_form_values(body.fields, self._schema_of(key)), is_json=True)
        body = restore_blanks(drop_blanks(body), names=family.plugins.field_names)
        fields = unwrap_media(body.fields)
        if isinstance(other := fields.get("first_frame_model"), str):
            fields["first_frame_model"] = self.names.resolve(other)
        return replace(body, fields=fields)

    def read(self, body: Body) -> PlannedRequest:
        """Validate and plan a request as its client sent it. See `plan`."""
        return self.plan(self.as_json(body))

    def plan(self, body: Body) -> PlannedRequest:
        """Validate and plan a body that `as_json` returned. Decodes its media, so call it in a thread.

        Raises InvalidRequestError, UnknownModelError or UnavailableError, with the client's field, its value and the way out.
        """
        if body.shots:
            return plan_film_body(body, self)
        family, pipeline = self._choose(body)
        known = self._model_of((family.name, pipeline)).model_fields
        body = drop_unknown_empty(body, known=known)
        shape, body = split_shape(body) if "size" in known else (None, body)
        with errors_as_sent(body):
            fields = self._validate(body, (family.name, pipeline))
            overruled_seconds = None
            if "num_frames" in fields.model_fields_set:
                overruled_seconds = fields.seconds
                fields = fields.model_copy(update={"seconds": None})
            given = _request_fields(fields, body, family=family, pipeline=pipeline)
            with client_names():
                request, reshaped = _parse_with_shape(given, shape, family=family)
                request, warnings = _drop_unused_negative(request, given, family=family, strict=fields.strict)
                warnings += warn_of_guessed_settings(request, given, family)
                warnings += describe_changes(reshaped, family=family, strict=fields.strict)
                if overruled_seconds is not None:
                    warnings += _check_seconds(overruled_seconds, request, strict=fields.strict)
                fitted, changes = _fit(request, fields, family=family)
                has_size = "width" in given or shape is not None  # an explicit size or shape accepts any crop
                fitted, of_media = _fit_to_media(fitted, given, body, fields, family=family, has_size=has_size)
                if body.ends_with_keyframe:
                    fitted = with_keyframe_last(fitted)
                said = [*changes, *of_media, *warnings]
                planned = plan_request(fitted, family=family, families=self.families, options=fields, warnings=said)
                for field, reason in fitted.ineffective_fields(family).items():
                    raise InvalidRequestError(f"{field} changes nothing, since {reason}; leave it out", field=field)
                refuse_losses((loss for loss in planned.losses if loss.field != "size" or not has_size), allowed=fields.allow_partial)
                return replace(planned, input_videos=body.input_videos)

    def family_of(self, body: Body) -> Family:
        """Return the model that a body names, or the default one."""
        model = body.fields.get("model", self._default)
        if not isinstance(model, str):
            message = f"model must be a string, got {shown(model)}"
            raise InvalidRequestError(f"{message}; {self._name_models()}", field="model")
        return self.find_family(model)

    def _choose(self, body: Body) -> tuple[Family, str]:
        fields = body.fields
        family = self.family_of(body)
        _, pipeline = choose_pipeline(
            self.names.resolve(fields.get("model", self._default)),
            named=fields.get("pipeline"),
            fields=fields.keys() | body.files.keys(),
            families=self.families,
        )
        request_classes(family)[pipeline].check_family(family)
        return family, pipeline

    def find_family(self, model: str) -> Family:
        """Return a family by any of its names. Raises UnknownModelError or UnavailableError."""
        name = self.names.resolve(model).partition("/")[0]
        self.check_error(name)
        if name not in self.families:
            message = f"model {shown(model)} is not served; {self._name_models()}"
            raise UnknownModelError(message, field="model")
        return self.families[name]

    def _name_models(self) -> str:
        return f"the models are {', '.join(self.families)}"

    def check_error(self, name: str) -> None:
        """Raise UnavailableError for a configured family that could not be loaded."""
        if name in self.load_errors:
            raise UnavailableError(f"model {name} cannot be served now: {self.load_errors[name]}", field="model")

    def _validate(self, body: Body, key: Offer) -> VideoFields:
        model = self._model_of(key)
        try:
            return model.model_validate_json(json.dumps(whole_numbers(body.fields)), strict=True)
        except ValidationError as error:
            sent = {*body.fields, *body.files, *(["input_reference"] if "first_frame_model" in body.fields else [])}
            missing = [name for name in self._schema_of(key)["required"] if name not in sent]
            absent = _absent_fields(self.families[key[0]], key[1])
            raise explain(error, known=list(model.model_fields), absent=absent, missing=missing) from error


def _absent_fields(family: Family, pipeline: str) -> dict[str, str]:
    """Return the fields that a model has no use for, by the client's names, with the way out."""
    absent = request_classes(family)[pipeline].unsupported_fields(family)
    of_plugins = {
        field: f"{family.name} is served without the plugin {name}; have the operator add --plugin {name} (docs/videos/finishing.md)"
        for name, plugin in BUNDLED.items()
        for field in plugin.fields
    }
    return of_plugins | {name: way_out for own, way_out in absent.items() for name in MEDIA.get(own, [RENAMED.get(own, own)])}


def _parse_with_shape(given: dict[str, Any], shape: Shape | None, *, family: Family) -> tuple[VideoRequest, list[FieldChange]]:
    """Parse a request whose size may follow from a shape. Return it, and what it lacks of the shape."""
    request = parse_request(given, family=family)
    if shape is None:
        return request, []
    size = request.video.width, request.video.height
    if "width" in given:
        shape.check_agrees(size)
        return request, []
    width, height = shape.nearest_size(request.sizes(family), default=size)
    # Parsed again, since some defaults depend on the size.
    request = parse_request(given | {"width": width, "height": height}, family=family)
    return request, shape.changes((width, height))


def _drop_unused_negative(
    request: VideoRequest, given: Mapping[str, Any], *, family: Family, strict: bool
) -> tuple[VideoRequest, list[str]]:
    """Drop a negative prompt without guidance. Many clients always send one, so to turn guidance off asks for that."""
    if not isinstance(request, Native | GuidedRequest):
        return request, []
    if not request.negative_prompt or request.effective_negative_prompt is not None:
        return request, []
    warning = f"negative_prompt has no effect, since guidance_scale is {request.guidance_scale:g}"
    is_asked = "guidance_scale" in given or request.negative_prompt == family.sampling.negative_prompt
    if strict or not is_asked:
        warning = Loss(f"{warning}; raise that, or leave negative_prompt out", field="negative_prompt")
    return request.model_copy(update={"negative_prompt": ""}), [warning]


def _fit_to_media(
    request: VideoRequest, given: Mapping[str, Any], body: Body, validated_fields: VideoFields, *, family: Family, has_size: bool
) -> tuple[VideoRequest, list[str]]:
    """Give a request the length of its clip unless it has its own, and say what its media lose to its length, rate and size."""
    said: list[str] = []
    if "reference_video" in given:
        clip = given["reference_video"].footage
        edits = is_edit(body, given)
        if "num_frames" not in given:
            request, said = at_clip_length(request, clip, family=family)
        if edits or "fps" not in validated_fields.model_fields_set:
            said += rate_warnings(request, clip)
        if edits and not has_size:
            said += size_warnings(request, clip, strict=validated_fields.strict)
        said += describe_changes(
            changed_span(request, family=family, strict=validated_fields.strict), family=family, strict=validated_fields.strict
        )
    return request, [*said, *cut_media(request, family=family, has_length="num_frames" in given, strict=validated_fields.strict)]


def _check_seconds(seconds: float, request: VideoRequest, *, strict: bool) -> list[str]:
    """Refuse `seconds` that contradict `num_frames`. Other servers take only whole seconds, so less than one gets a warning."""
    rate = request.frame_rate
    if (seconds - 0.5) * rate <= request.num_frames <= (seconds + 0.5) * rate:
        return []
    message = f"seconds {seconds:g} and num_frames {request.num_frames} disagree at {rate:g} fps"
    if strict or abs(request.num_frames / rate - seconds) >= 1:
        raise InvalidRequestError(f"{message}; leave one out", field="seconds")
    return [f"{message}; num_frames counts"]


def _schema(model: type[VideoFields], family: Family, *, pipeline: type[VideoRequest]) -> dict[str, Any]:
    """Return the model's JSON schema, with the pipeline's media marked as required. The model itself accepts them as files, too."""
    schema = model.model_json_schema()
    _inline_enums(schema)
    own = pipeline.model_fields
    required = pipeline.required_fields(family) | {name for name, info in own.items() if info.is_required()}
    needed = [next(iter(fields)) for name, fields in MEDIA.items() if name in required]
    for name in needed:
        del schema["properties"][name]["default"]
    return {**schema, "required": [*schema.get("required", ()), *needed]}


def _inline_enums(schema: dict[str, Any]) -> None:
    """Put the values of a plugin's enums into their fields' schemas, where forms, batches and the playground look for them."""
    for field in schema["properties"].values():
        for kind in (field, *field.get("anyOf", ())):
            if "$ref" in kind and "enum" in (target := schema["$defs"][kind["$ref"].rpartition("/")[2]]):
                del kind["$ref"]
                kind.update({key: target[key] for key in ("enum", "type") if key in target})


def _offer(values: list[str], schema: dict[str, Any]) -> None:
    """Add the possible values to the schema of an optional text."""
    for kind in schema.get("anyOf", ()):
        if kind.get("type") == "string":
            kind["enum"] = values


def _parse_form_values(fields: Mapping[str, Any], schema: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a form's texts to the values that a JSON body has.

    Values of text fields stay as they are. Others are parsed as JSON, so `007` is no number.
    """
    kinds = {name: schema["properties"].get(name, {"type": "string"}) for name in fields}
    check_marks(*(text.encode() for name, value in fields.items() if not _is_text(kinds[name]) for text in _json_texts(value)))
    typed = {name: value if _is_text(kinds[name]) else _parse_value(value, kinds[name], field=name) for name, value in fields.items()}
    check_count(typed)
    return typed


def _is_text(schema: Mapping[str, Any]) -> bool:
    kind = schema.get("type")
    return "string" in kind if isinstance(kind, list) else kind == "string"


def _json_texts(value: Any) -> Iterator[str]:
    """Find the texts in a form's value, however nested, that hold a JSON list or object."""
    if isinstance(value, str) and value[:1] in JSON_BEGINS:
        yield value
    for inner in child_values(value):
        yield from _json_texts(inner)


def _parse_value(value: Any, schema: Mapping[str, Any], *, field: str) -> Any:
    if isinstance(value, dict):
        if isinstance(values := schema.get("additionalProperties"), Mapping) and _is_text(values):
            return value
        return {name: _parse_value(inner, {}, field=field) for name, inner in value.items()}
    if isinstance(value, list):
        items = schema.get("items", {})
        return [inner if _is_text(items) else _parse_value(inner, items, field=field) for inner in value]
    is_optional_text = [kind.get("type") for kind in schema.get("anyOf", ())] == ["string", "null"]
    return value if is_optional_text and field not in MEDIA_NAMES else parse_text(value, field=field)


def _request_fields(fields: BaseModel, body: Body, *, family: Family, pipeline: str) -> dict[str, Any]:
    """Convert the client's fields to the request's, without those that were not sent. Decodes the media."""
    sent = {name: getattr(fields, name) for name in fields.model_fields_set}
    given = {name: value for name, value in sent.items() if value is not None}
    record = {name: value for name, value in given.items() if name not in (*VideoFields.model_fields, *MEDIA_NAMES, "size")}
    if "fps" in record:
        record["frame_rate"] = record.pop("fps")
    if given.get("size", AUTO) != AUTO:
        width, height = map(int, given["size"].split("x"))
        record |= {"width": width, "height": height}
    record |= Uploads(given, body).read() | {"pipeline": pipeline}
    if "reference_video" in record and is_edit(body, record):
        record.setdefault("frame_rate", clip_rate(record["reference_video"].footage))
    if "seconds" in given:
        rate = (defaults_of(family, pipeline, record) | record)["frame_rate"]
        record["num_frames"] = max(round(given["seconds"] * rate), 1)
    return record


def _fit(request: VideoRequest, validated_fields: VideoFields, *, family: Family) -> tuple[VideoRequest, list[str]]:
    """Give the request the nearest length and size that the family can make, and say what has changed.

    Raises InvalidRequestError for seconds beyond the limit, and with `strict` for any change.
    """
    rate = request.frame_rate
    seconds = validated_fields.seconds
    lengths = request.lengths(family)
    if seconds is not None and request.num_frames >= lengths.stop:
        longest = math.floor(100 * lengths[-1] / rate) / 100
        problem = f"seconds must be at most {longest:g} at {rate:g} fps, got {seconds:g}"
        raise InvalidRequestError(problem, field="seconds", hint=request.longer_hint(family))
    fitted = request.fitted(family, frames=None if seconds is None else seconds * rate)
    changes: list[FieldChange] = []
    if seconds is not None:
        changes += changed_seconds(seconds, num_frames=fitted.num_frames, rate=rate)
    elif fitted.num_frames != request.num_frames:
        changes.append(("num_frames", f"{request.num_frames}", f"{fitted.num_frames}"))
    sizes = [f"{each.width}x{each.height}" for each in (request.video, fitted.video)]
    has_size = "size" in validated_fields.model_fields_set and dict(validated_fields)["size"] != AUTO
    if has_size and sizes[0] != sizes[1]:
        changes.append(("size", sizes[0], sizes[1]))
    return fitted, describe_changes(changes, family=family, strict=validated_fields.strict)


def changed_seconds(seconds: float, *, num_frames: int, rate: float) -> list[FieldChange]:
    """Return the change from the asked `seconds` to so many frames, if it is one: 5 s at 24 fps are 121 frames as well as 120."""
    if abs(num_frames - max(round(seconds * rate), 1)) <= 1:
        return []
    return [("seconds", f"{seconds:g}", f"{num_frames / rate:.4f}".rstrip("0").rstrip("."))]


def describe_changes(changes: Sequence[FieldChange], *, family: Family, strict: bool) -> list[str]:
    """Return a warning for each change. Raises InvalidRequestError for the first one of a `strict` request."""
    if strict and changes:
        field, given, possible = changes[0]
        raise InvalidRequestError(f"{field} must be one that {family.name} can make, got {given}; nearest is {possible}", field=field)
    return [f"{field}: {given} became {possible}, the nearest that {family.name} can make" for field, given, possible in changes]
