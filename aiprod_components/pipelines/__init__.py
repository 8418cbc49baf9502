"""fields of a request -> the pipeline that they name, the family's defaults -> a request that can be planned

A new pipeline joins `PIPELINES`.
"""

from collections.abc import Collection, Mapping
from typing import Any

from pydantic import ValidationError
from pydantic.fields import FieldInfo

from aiprod_components.errors import InvalidRequestError, UnknownModelError, shown
from aiprod_components.families.base import Family
from aiprod_components.pipelines.audio_to_video import AudioToVideo
from aiprod_components.pipelines.distilled import Distilled
from aiprod_components.pipelines.field_errors import explain, missing_fields, no_field
from aiprod_components.pipelines.field_types import AudioGuidance, SkipGuidance
from aiprod_components.pipelines.ic_lora import ICLora
from aiprod_components.pipelines.keyframe_interpolation import KeyframeInterpolation
from aiprod_components.pipelines.native import Native
from aiprod_components.pipelines.optical_flow import OpticalFlow
from aiprod_components.pipelines.remote import Remote
from aiprod_components.pipelines.retake import Retake
from aiprod_components.pipelines.text_to_audio import TextToAudio
from aiprod_components.pipelines.ti2vid_one_stage import TI2VidOneStage
from aiprod_components.pipelines.ti2vid_two_stages import TI2VidTwoStages
from aiprod_components.pipelines.video_request import VideoRequest

# A family's default is the first that it has weights for.
PIPELINES: dict[str, type[VideoRequest]] = {
    "ti2vid_two_stages": TI2VidTwoStages,
    "ti2vid_one_stage": TI2VidOneStage,
    "distilled": Distilled,
    "ic_lora": ICLora,
    "keyframe_interpolation": KeyframeInterpolation,
    "retake": Retake,
    "audio_to_video": AudioToVideo,
    "text_to_audio": TextToAudio,
    "native": Native,
    "remote": Remote,
    "optical_flow": OpticalFlow,
}
# Field -> the pipeline of a request that has the field and names no pipeline. The first field that is there decides.
PIPELINE_BY_FIELD: dict[str, str] = {
    "sound": "audio_to_video",
    "from_seconds": "retake",
    "reference_video": "ic_lora",
    "tracks": "ic_lora",
    "flow": "ic_lora",
    "keyframes": "keyframe_interpolation",
}


def pipelines_of(family: Family) -> dict[str, type[VideoRequest]]:
    """The pipelines that a family has weights for."""
    return {name: request for name, request in PIPELINES.items() if request.family_fault(family) is None}


def default_pipeline(family: Family) -> str:
    """The pipeline of requests that name none."""
    return next(iter(pipelines_of(family)))


def fields_of(pipeline: str, family: Family | None = None) -> dict[str, FieldInfo]:
    """The fields that a request of this pipeline may have, for one family or for any."""
    request = PIPELINES[pipeline]
    absent = request.unused | (set[str]() if family is None else family.absent_fields.keys())
    if "image" in absent:
        absent |= {"first_frame_model"}
    return {name: info for name, info in request.model_fields.items() if name not in absent}


def defaults_of(family: Family, pipeline: str | None = None) -> dict[str, Any]:
    """The family's defaults for a pipeline (None: for its default one), by field."""
    refines, guidance = PIPELINES[pipeline or default_pipeline(family)].refines, family.sampling.guidance
    video = family.refined if refines and family.refined is not None else family.video
    return {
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
    }


def choose_pipeline(model: str, *, named: object = None, fields: Collection[str] = (), families: Mapping[str, Family]) -> tuple[str, str]:
    """Return the names of the family and the pipeline. `model` is FAMILY or FAMILY/PIPELINE, `named` the pipeline where it has a field.

    If neither names a pipeline, the request's fields decide (`PIPELINE_BY_FIELD`), and then the family, where it is one of `families`.
    Raises InvalidRequestError when the two differ, and UnknownModelError when there is no such pipeline.
    """
    family, _, suffix = model.partition("/")
    default = default_pipeline(families[family]) if family in families else next(iter(PIPELINES))
    implied = next((pipeline for field, pipeline in PIPELINE_BY_FIELD.items() if field in fields), default)
    pipeline = (suffix or implied) if named is None else named
    if suffix and pipeline != suffix:
        raise InvalidRequestError(
            f"model names pipeline {shown(suffix)} and pipeline says {shown(pipeline)}; leave one out", field="pipeline"
        )
    if not isinstance(pipeline, str) or pipeline not in PIPELINES:
        field = "model" if suffix else "pipeline"
        served = pipelines_of(families[family]) if family in families else PIPELINES
        raise UnknownModelError(f"pipeline {shown(pipeline)} is unknown; the pipelines are {', '.join(served)}", field=field)
    return family, pipeline


def parse_request(record: dict[str, Any], *, family: Family) -> VideoRequest:
    """Validate a request's fields by name. Raises InvalidRequestError naming the first field at fault, its value and the way out."""
    _, pipeline = choose_pipeline(family.name, named=record.get("pipeline"), fields=record.keys(), families={family.name: family})
    known = fields_of(pipeline, family)
    if unknown := record.keys() & PIPELINES[pipeline].model_fields.keys() - known.keys():
        raise no_field(min(unknown), known=list(known), absent=family.absent_fields)
    if missing := _required(family, record) - record.keys():
        raise InvalidRequestError(f"{min(missing)} is required", field=min(missing))
    try:
        request = PIPELINES[pipeline].model_validate(_with_defaults(record, pipeline, family))
    except ValidationError as error:
        raise explain(error, known=list(known)) from error
    return request.drop_unused_defaults(record.keys())


def build_request(pipeline: str, fields: Mapping[str, Any], *, family: Family) -> VideoRequest:
    """Make a request of fields that have been validated already, as `fields_of` the pipeline describes them; none may be missing."""
    complete = _with_defaults(fields, pipeline, family)
    if absent := fields.keys() & family.absent_fields:
        raise no_field(min(absent), known=[], absent=family.absent_fields)
    required = _required(family, fields) | {name for name, info in PIPELINES[pipeline].model_fields.items() if info.is_required()}
    if missing := [name for name in fields_of(pipeline, family) if name in required and name not in complete]:
        raise missing_fields(missing)
    return PIPELINES[pipeline].model_construct(**complete).drop_unused_defaults(fields.keys())


def _required(family: Family, given: Mapping[str, Any]) -> frozenset[str]:
    """Return the fields that the family requires beside the given ones: a picture is not, where another model makes it."""
    return family.required_fields - ({"image"} if given.get("first_frame_model") else set[str]())


def _with_defaults(given: Mapping[str, Any], pipeline: str, family: Family) -> dict[str, Any]:
    """Add the family's defaults, and those that follow from what is given. Raises InvalidRequestError for `sigmas` beside a schedule."""
    known, schedule = fields_of(pipeline, family), given.keys() & {"num_inference_steps", "scheduler"}
    if "sigmas" in known and given.get("sigmas") is not None and schedule:
        raise InvalidRequestError(f"sigmas are the steps, so {min(schedule)} says nothing; leave one of them out", field="sigmas")
    defaults = {field: value for field, value in defaults_of(family, pipeline).items() if field in known}
    defaults |= PIPELINES[pipeline].derived_defaults(given, family)
    if family.is_distilled and "sigmas" in known and not schedule:
        defaults["sigmas"] = family.sampling.distilled_sigmas
    return {**defaults, **given, "pipeline": pipeline}
