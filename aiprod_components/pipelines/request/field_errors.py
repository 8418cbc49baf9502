"""Turn validation errors of a request into messages with advice, such as "steps: did you mean num_inference_steps?"."""

import re
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Any

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from aiprod_components.errors import InvalidRequestError, Subcode, shown

# Maps each of our fields to the names that other servers and libraries use for it. An unknown field with such a name
# gets our field as a suggestion. Each value is a list of names, separated by spaces.
FIELD_SYNONYMS: dict[str, str] = {
    "prompt": "text description caption input_text",
    "negative_prompt": "negative neg_prompt uncond_prompt",
    "num_inference_steps": "steps num_steps inference_steps sampling_steps sample_steps",
    "guidance_scale": "cfg cfg_scale guidance",
    "input_reference": "image image_url images input_image init_image start_image first_frame first_frame_image reference_image",
    "image": "input_reference image_url input_image init_image start_image first_frame",
    "reference_video": "video video_url input_video",
    "sound": "audio audio_url input_audio",
    "seconds": "duration length video_length duration_seconds",
    "num_frames": "frames frame_count n_frames video_frames seconds",
    "size": "aspect_ratio ratio resolution dimensions width height",
    "fps": "frame_rate framerate frames_per_second",
    "frame_rate": "fps framerate frames_per_second",
    "loras": "lora lora_name lora_weights",
    "output_format": "format file_format",
    "webhook_url": "webhook callback callback_url",
}
NO_FIELDS: Mapping[str, str] = {}  # an empty mapping, as a default argument
MAX_LISTED = 8  # max fields that an error lists; `GET /v1/models` has them all
# Advice for unknown fields that clients often send, and for which we have no field to suggest.
# Each text follows the words "NAME is not a field:".
UNKNOWN_FIELD_HINTS: dict[str, str] = {
    "n": "a request makes one video; leave it out, and send a request for each",
    "draft": "only a video that this server denoises itself can stop early and go on later; leave it out",
    "file_id": 'a stored file stands in place of a medium, as in {"input_reference": {"file_id": ID}}',
    "flow_guidance": "guidance by optical flow is not built; leave it out, or send a reference_video to follow",
    # Some clients wrap all fields in an object named `input`. Here they belong at the top level of the request.
    "input": 'send what is in it without it, as in {"prompt": "a red ball"}',
}


def validated[Model: BaseModel](model: type[Model], fields: Mapping[str, Any]) -> Model:
    """Validate fields with a pydantic model. Raises InvalidRequestError for the first error."""
    try:
        return model.model_validate(fields)
    except ValidationError as error:
        raise explain(error, known=list(model.model_fields)) from error


def explain(
    error: ValidationError, *, known: list[str], absent: Mapping[str, str] = NO_FIELDS, missing: Iterable[str] = ()
) -> InvalidRequestError:
    """Describe the first validation error with its field, value and fix. If a field is missing, name all missing ones.

    `absent` are the fields that the model does not support, with advice; `missing` are required fields that the error
    may not name. An unknown field is reported before a missing one, since it often is the same field under another
    name.
    """
    errors = error.errors(include_url=False)
    first = min(errors, key=lambda fault: fault["type"] != "extra_forbidden")
    field = _name_of(first)
    if first["type"] == "missing":
        return missing_fields([*missing, *(_name_of(fault) for fault in errors if fault["type"] == "missing")])
    if first["type"] == "extra_forbidden":
        return unknown_field_error(field, known=known if len(first["loc"]) == 1 else [], absent=absent)
    if first["type"] == "too_long" and "ctx" in first:
        maximum = first["ctx"]["max_length"]
        items = first["input"]
        return InvalidRequestError(f"{field} must have at most {maximum} items, got {len(items)}; leave some out", field=field)
    message = first["msg"].removeprefix("Value error, ")
    if not field and first["type"] == "value_error":  # of a validator for several fields
        return InvalidRequestError(message)
    return InvalidRequestError(f"{field}: {message}, got {shown(first['input'])}", field=field)


def _name_of(error: ErrorDetails) -> str:
    return ".".join(map(str, error["loc"]))


def missing_fields(names: Iterable[str]) -> InvalidRequestError:
    """Return the error that names all missing required fields."""
    first, *others = dict.fromkeys(names)
    said = f"{', '.join([first, *others[:-1]])} and {others[-1]} are" if others else f"{first} is"
    return InvalidRequestError(f"{said} required", field=first, subcode=Subcode.FIELD_MISSING)


def unknown_field_error(field: str, *, known: list[str], absent: Mapping[str, str] = NO_FIELDS) -> InvalidRequestError:
    """Return the error for an unknown field, with the field that was probably meant, or why this model lacks it."""
    if field in absent:
        return InvalidRequestError(f"{field}: {absent[field]}", field=field)
    if (name := field.rpartition(".")[2]) in UNKNOWN_FIELD_HINTS:
        return InvalidRequestError(f"{field} is not a field: {UNKNOWN_FIELD_HINTS[name]}", field=field)
    if not known:
        return InvalidRequestError(f"{field} is not a field of this pipeline; leave it out", field=field)
    near = near_fields(field, known)
    problem = f"{field}: did you mean {near}? It is not a field of this pipeline" if near else f"{field} is not a field of this pipeline"
    if len(known) <= MAX_LISTED:
        return InvalidRequestError(problem, field=field, hint=f"the fields are {', '.join(known)}")
    return InvalidRequestError(problem, field=field, hint="the fields are listed by GET /v1/models", subcode=Subcode.FIELD_UNKNOWN)


def near_fields(name: str, known: list[str]) -> str:
    """Return our name for another server's field, or else the fields with a similar spelling, such as `seed or
    seconds`.
    """
    plain = re.sub(r"(?<=[a-z])(?=[A-Z])|[^A-Za-z0-9]+", "_", name).lower()  # negativePrompt, negative-prompt
    meant = next((field for field, others in FIELD_SYNONYMS.items() if plain in others.split() and field in known), None)
    return meant or (plain if plain in known else "") or " or ".join(get_close_matches(plain, known, n=3, cutoff=0.7))
