"""Describe the served models, for `GET /v1/models`, and a request's plan, for `POST /v1/plans`."""

from dataclasses import asdict
from typing import Any

from pydantic_core import to_jsonable_python

from aiprod_components.families.base import Family
from aiprod_components.lora.description import LoraFile
from aiprod_components.media.readers import image_decoder, video_probe
from aiprod_components.pipelines import default_pipeline, defaults_of, pipelines_of
from aiprod_components.pipelines.features.camera import cameras_of
from aiprod_components.pipelines.ic_lora import controls_of
from aiprod_components.pipelines.request.field_types import UPSCALES
from aiprod_components.pipelines.request.mixins import TEMPORAL_UPSAMPLER
from aiprod_components.plan import describe
from deployments.service.documents.catalogue import Abilities, Model, ModelGrid, ModelInfo, ModelLimits, ModelLora
from deployments.service.documents.videos import describe_request
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader

# The limits of uploaded media, as `GET /v1/models` shows them. `side` is in pixels.
UPLOAD_LIMITS = {
    "picture_bytes": image_decoder.MAX_BYTES,
    "video_bytes": video_probe.MAX_BYTES,
    "side": video_probe.MAX_SIDE,
    "pixels": video_probe.MAX_PIXELS,
    "seconds": video_probe.MAX_SECONDS,
}


def list_models(reader: RequestReader) -> dict[str, Any]:
    """Return OpenAI's list of models. Each has its pipelines, fields, defaults, limits, licence and current LoRAs.

    The extra field `unavailable` lists the configured families that cannot be served, each with the reason.
    """
    data = [describe_family(family, reader) for family in reader.families.values()]
    return {"object": "list", "data": data, "unavailable": [{"id": name, "reason": error} for name, error in reader.load_errors.items()]}


def describe_sole_model(reader: RequestReader) -> ModelInfo:
    """Return the name of the server's only model. SGLang's benchmark script asks a server for this name.

    With several models the name is None. If the script got a name, it would use that name and ignore its `--model` option.
    """
    family, *others = reader.families.values()
    if others or reader.load_errors:
        return {"model_path": None}
    # Prefer an alias that is a Hugging Face name (OWNER/MODEL), because the script looks up the model's task on Hugging Face.
    on_the_hub = (name for name in reader.names.aliases_of(family.name) if "/" in name)
    return {"model_path": next(on_the_hub, family.name)}


def describe_family(family: Family, reader: RequestReader) -> Model:
    return {
        "id": family.name,
        "object": "model",
        "created": 0,  # OpenAI's clients expect a date, and families have none
        "owned_by": "aiprod",
        "aliases": reader.names.aliases_of(family.name),
        "title": family.title,
        "licence": family.licence,
        "demo": family.has_flat_world,  # the demo model's videos show only flat shapes
        "default_pipeline": default_pipeline(family),
        "pipelines": {
            name: {"description": request.__doc__, "fields": reader.schemas[family.name, name]}
            for name, request in pipelines_of(family).items()
        },
        "defaults": to_jsonable_python(defaults_of(family)),
        "abilities": _abilities(family),
        "loras": [_describe_lora(name, lora, family) for name, lora in family.loras.items()],
        "limits": ModelLimits(**asdict(family.limits), uploads={**UPLOAD_LIMITS}),
        "grid": ModelGrid(time=family.grid.time, space=family.grid.space, channels=family.grid.channels, audio_rate=family.grid.audio_rate),
    }


def _describe_lora(name: str, lora: LoraFile, family: Family) -> ModelLora:
    """Say what a LoRA changes. Fields that few LoRAs have are left out where they do not apply."""
    stages = [] if lora.fault else list(lora.stages)
    described = ModelLora(name=name, component=lora.component, stages=stages, control=lora.control, fault=lora.fault)
    if family.has_two_transformers:
        described["transformer"] = lora.noise
    if settings := family.lora_settings(lora):
        described["settings"] = dict(settings)
    if lora.skipped:
        described["skipped"] = list(lora.skipped)
    return described


def _abilities(family: Family) -> Abilities:
    """Return the optional features that this family supports."""
    return {
        "upscale": [scale for scale, (_, _, network) in UPSCALES.items() if family.has(network)],
        "control": controls_of(family),
        "camera": list(cameras_of(family)),
        "double_frame_rate": family.has(TEMPORAL_UPSAMPLER),
        "keep_sound": family.makes_audio,
        "enhance_prompt": family.prompt_enhancer is not None,
    }


def describe_plan(planned: PlannedRequest) -> dict[str, Any]:
    return {**describe(planned.plan), **describe_request(planned.request, planned.plan, warnings=planned.warnings)}
