"""Choose the pipeline for a request, fill in the model's defaults, and validate its fields.

A pipeline is a subclass of `VideoRequest` whose `record` method builds a plan. Each pipeline has a module here and
an entry in `graph.py`. Read `ti2vid_two_stages.py` first. `request/` holds the pipelines' common fields and checks.
`features/` holds what several pipelines offer, such as long videos and drafts.
"""

from collections.abc import Collection, Iterator, Mapping
from types import MappingProxyType
from typing import Any, cast

from pydantic.fields import FieldInfo

from aiprod_components.declarations import load_code
from aiprod_components.errors import InvalidRequestError, UnknownModelError
from aiprod_components.errors import shown as shown
from aiprod_components.families.base import Family
from aiprod_components.graph import BUILT_IN
from aiprod_components.lora.description import LoraFile
from aiprod_components.lora.names import MAX_STEPS, expand_pair_name, possible_steps
from aiprod_components.pipelines.generic import derive_generic
from aiprod_components.pipelines.request.field_errors import explain as explain
from aiprod_components.pipelines.request.field_errors import missing_fields, unknown_field_error, validated
from aiprod_components.pipelines.request.field_types import AudioGuidance, LoraChoice, SkipGuidance
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.pipelines.with_plugins import derive_classes

# The built-in pipelines by name. To include what a family's plugins add, call `request_classes`.
PIPELINES: dict[str, type[VideoRequest]] = {each.name: cast(Any, load_code(each.code)) for each in BUILT_IN.pipelines}
# If a request names no pipeline, its fields select one: a request with `keyframes` gets "keyframe_interpolation".
# The first matching entry wins. A field selects nothing if the family's default pipeline accepts that field too.
PIPELINE_BY_FIELD: dict[str, str] = {
    "sound": "audio_to_video",
    "from_seconds": "retake",
    "reference_video": "ic_lora",
    "tracks": "ic_lora",
    "flow": "ic_lora",
    "keyframes": "keyframe_interpolation",
}
# The pipelines that need media besides a prompt, with the words by which error messages name that media.
REQUIRED_MEDIA = {
    "keyframe_interpolation": "images",
    "audio_to_video": "audio",
    **dict.fromkeys(("ic_lora", "retake", "optical_flow"), "a video"),
}
SCHEDULE_FIELDS = {"num_inference_steps", "scheduler", "flow_shift"}  # the fields that `sigmas` replaces
# Defaults that give way to other fields. For example, a model's default `sigmas` are dropped if the request or a LoRA
# sets `scheduler`.
DEFAULT_OVERRIDDEN_BY: dict[str, set[str]] = {"sigmas": SCHEDULE_FIELDS, "guidance_scale_2": {"guidance_scale"}}


def request_classes(family: Family | None) -> Mapping[str, type[VideoRequest]]:
    """Return the request class of each pipeline, with what a family's plugins add. The family may lack the weights for some."""
    if family is None:
        return PIPELINES
    signature = family.signature
    classes = PIPELINES if signature is None else PIPELINES | {"native": derive_generic(signature, family.limits, family.grid)}
    return derive_classes(tuple(classes.values()), family.plugins.names, parse_request) if family.plugins else classes


def pipelines_of(family: Family) -> dict[str, type[VideoRequest]]:
    """Return the pipelines that a family has weights for."""
    return {name: request for name, request in request_classes(family).items() if request.family_error(family) is None}


def default_pipeline(family: Family) -> str:
    """Return the pipeline for requests that name none."""
    return next(iter(pipelines_of(family)))


def fields_of(pipeline: str, family: Family | None = None) -> dict[str, FieldInfo]:
    """Return the fields that a request of this pipeline may have, for one family or for any."""
    request = request_classes(family)[pipeline]
    absent = {} if family is None else request.unsupported_fields(family)
    return {name: info for name, info in request.model_fields.items() if name not in absent}


def defaults_of(family: Family, pipeline: str | None = None, given: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Return the default values of a pipeline's fields. `pipeline` None means the family's default pipeline.

    These are the family's defaults, overridden by those that follow from the fields that the client has `given`, such
    as a LoRA's settings.
    """
    pipeline = pipeline or default_pipeline(family)
    request = request_classes(family)[pipeline]
    known = fields_of(pipeline, family)
    guidance = family.sampling.guidance
    video = family.refined if request.has_stage_2 and family.refined is not None else family.video
    defaults = {
        "num_frames": video.num_frames,
        "height": video.height,
        "width": video.width,
        "frame_rate": video.frame_rate,
        "negative_prompt": family.sampling.negative_prompt,
        "num_inference_steps": family.sampling.num_inference_steps,
        "guidance_scale": guidance.scale,
        "guidance_rescale": guidance.rescale,
        "skip_guidance": SkipGuidance.of(guidance),
        "modality_guidance_scale": guidance.modality_scale,
        "audio_guidance": AudioGuidance.of(family.sampling.audio_guidance),
        "scheduler": family.sampling.scheduler,
        "acceleration": family.acceleration,
    }
    defaults |= request.derived_defaults(given or {}, family)
    return {name: value for name, value in (defaults | _carried_defaults(given or {}, family)).items() if name in known}


def _carried_defaults(given: Mapping[str, Any], family: Family) -> dict[str, Any]:
    """Return the settings that the model is published with, and over them those of the LoRAs that a request names.

    The `given` fields are not validated yet: one that is invalid counts as absent here.
    """
    numbers = {name: value for name, value in given.items() if isinstance(value, int | float)}
    pixels = numbers.get("height", family.video.height) * numbers.get("width", family.video.width)
    carried = [settings for _, settings in _lora_defaults(given, family)]
    found: dict[str, Any] = {}
    for settings in (family.published_settings(pixels), *carried, given):
        found = {name: value for name, value in found.items() if not _is_overridden(name, value, settings)}
        found |= {} if settings is given else settings
    return found


def _lora_defaults(given: Mapping[str, Any], family: Family) -> list[tuple[LoraFile, Mapping[str, Any]]]:
    """Return each LoRA that a request applies, with the defaults that it brings."""
    numbers = {name: value for name, value in given.items() if isinstance(value, int | float)}
    named: list[Any] = [*given["loras"]] if isinstance(given.get("loras"), list | tuple) else []
    chosen = [dict(lora) for lora in named if isinstance(lora, Mapping | LoraChoice)]
    available = family.loras if chosen else {}
    names = [str(lora.get("name")) for lora in chosen if lora.get("scale") != 0]
    files = [available[name] for name in names if name in available]
    is_guided = (
        numbers.get("guidance_scale", 1) > 1 or numbers.get("num_inference_steps", 1) > MAX_STEPS or bool(given.get("negative_prompt"))
    )
    return [(file, family.lora_settings(file, is_guided=is_guided)) for file in files]


def warn_of_guessed_settings(request: VideoRequest, given: Mapping[str, Any], family: Family) -> Iterator[str]:
    """Warn about the settings that were guessed, or not, from a step count in a LoRA's name. `given` are the request's
    raw fields.
    """
    own = dict(request)
    named = {*given}
    for file, settings in _lora_defaults({**given, "loras": own.get("loras")}, family):
        guessed = {name: value for name, value in settings.items() if name not in (*file.settings, *named) and own.get(name) == value}
        way_out = f"in the request, or in {file.path.stem}.json"
        if guessed:
            values = ", ".join(f"{name} {value}" for name, value in guessed.items())
            yield f"lora {file.name!r} is taken for a distilled one by its name, so the request gets {values}; set others {way_out}"
            named.update(guessed)  # the other half of a pair says the same
        is_unset = "num_inference_steps" in own.keys() - named and not settings
        if is_unset and file.few_steps is None and (steps := possible_steps(file.path)):
            unused = f"lora {file.name!r} has {steps} steps in its name, which may mean something else and set nothing"
            yield f"{unused}; if it is distilled, set num_inference_steps and guidance_scale {way_out}"


def _is_overridden(name: str, default: Any, settings: Mapping[str, Any]) -> bool:
    """Return whether later settings override a default. Default `sigmas` stay if the settings ask for their number of steps."""
    displacing = DEFAULT_OVERRIDDEN_BY.get(name, set()) & settings.keys()
    if name == "sigmas" and default and settings.get("num_inference_steps") == len(default) - 1:
        displacing.discard("num_inference_steps")
    return bool(displacing)


def choose_pipeline(
    model: str,
    *,
    named: object = None,
    fields: Collection[str] = (),
    families: Mapping[str, Family] = MappingProxyType({}),
) -> tuple[str, str]:
    """Return the names of the family and the pipeline. `model` is FAMILY or FAMILY/PIPELINE, `named` the pipeline where it has a field.

    If neither names a pipeline, the request's fields decide (`PIPELINE_BY_FIELD`), and then the family, where it is one of `families`.
    Raises InvalidRequestError when the two differ, and UnknownModelError when there is no such pipeline.
    """
    family, _, suffix = model.partition("/")
    default = default_pipeline(families[family]) if family in families else next(iter(PIPELINES))
    classes = request_classes(families.get(family))
    own = classes[default].model_fields
    implied = next((pipeline for field, pipeline in PIPELINE_BY_FIELD.items() if field in fields and field not in own), default)
    pipeline = (suffix or implied) if named is None else named
    if suffix and pipeline != suffix:
        raise InvalidRequestError(
            f"model names pipeline {shown(suffix)} and pipeline says {shown(pipeline)}; leave one out", field="pipeline"
        )
    if not isinstance(pipeline, str) or pipeline not in classes:
        field = "model" if suffix else "pipeline"
        served = pipelines_of(families[family]) if family in families else PIPELINES
        raise UnknownModelError(f"pipeline {shown(pipeline)} is unknown; the pipelines are {', '.join(served)}", field=field)
    return family, pipeline


def parse_request(record: dict[str, Any], *, family: Family) -> VideoRequest:
    """Validate a request's fields by name. Raises InvalidRequestError with the first invalid field, its value and the
    fix.
    """
    _, pipeline = choose_pipeline(family.name, named=record.get("pipeline"), fields=record.keys(), families={family.name: family})
    known = fields_of(pipeline, family)
    if unknown := [name for name in record if name not in known]:
        raise unknown_field_error(unknown[0], known=list(known), absent=request_classes(family)[pipeline].unsupported_fields(family))
    made = ["image"] if record.get("first_frame_model") else []
    if missing := request_classes(family)[pipeline].required_fields(family).difference(record, made):
        raise missing_fields(sorted(missing))
    if record.get("sigmas") is not None and (schedule := record.keys() & SCHEDULE_FIELDS):
        raise InvalidRequestError(f"sigmas are the steps, so {min(schedule)} says nothing; leave one of them out", field="sigmas")
    if family.has_two_transformers and isinstance(loras := record.get("loras"), list | tuple):
        record = record | {"loras": [half for lora in loras for half in _halves_of(lora, family)]}
    request = with_defaults(pipeline, record, family=family)
    if record.keys().isdisjoint(("width", "height")) and (size := request.size_for_media(family)):
        request = request.model_copy(update={"width": size[0], "height": size[1]})
    return request.drop_unused_defaults(record.keys())


def build_request(pipeline: str, fields: Mapping[str, Any], *, family: Family) -> VideoRequest:
    """Make a request of a pipeline from its fields, as `parse_request` does."""
    return parse_request({**fields, "pipeline": pipeline}, family=family)


def _halves_of(lora: Any, family: Family) -> list[Any]:
    """Return a choice for each half of the pair that a choice names. Any other stays as it is, also an invalid one."""
    fields = dict[str, Any](lora) if isinstance(lora, Mapping | LoraChoice) else {}
    if not isinstance(name := fields.get("name"), str):
        return [lora]
    return [fields | {"name": half} for half in expand_pair_name(name, known=family.loras)]


def with_defaults(pipeline: str, given: Mapping[str, Any], *, family: Family) -> VideoRequest:
    """Construct a request, new or stored, from its fields and the defaults of the others. Raises InvalidRequestError for their values."""
    defaults = defaults_of(family, pipeline, given)
    trained = family.sampling.distilled_sigmas
    if family.is_distilled and "sigmas" in fields_of(pipeline, family) and not _is_overridden("sigmas", trained, given):
        defaults.setdefault("sigmas", trained)
    return validated(request_classes(family)[pipeline], {**defaults, **given, "pipeline": pipeline})
