"""Translate a request body that was written for SGLang, vLLM-Omni, LiteLLM, OpenRouter or OpenAI into this API's fields.

The table `FIELDS` below has a rule for each field of those APIs that this API lacks. Other fields pass unchanged, so a
misspelt field is refused later, under the name that was sent. docs/moving.md shows the table to users.

In the comments, "our" fields are those of this API, and "their" fields are those of the other APIs.
"""

from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any, Literal, get_args

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.families.base import NO_ACCELERATION, REGULAR_ACCELERATION, Family
from aiprod_components.lora.description import LoraFile
from aiprod_components.lora.names import expand_pair_name
from aiprod_components.pipelines import pipelines_of
from deployments.service.parsing.body import Body, check_count, drop_blanks, parse_text, restore_blanks, whole_numbers
from deployments.service.parsing.uploads import MEDIA_NAMES

# vLLM-Omni and SGLang send a LoRA as an object in the field `lora`. These are its possible keys for the name, path and scale.
LORA_NAMES = ("name", "lora_name", "adapter")
LORA_PATHS = ("path", "local_path", "lora_path", "lora_local_path")
LORA_SCALES = ("scale", "lora_scale")
LORA_KEYS = (*LORA_NAMES, *LORA_PATHS, *LORA_SCALES, "target", "int_id", "lora_int_id")  # all accepted keys; the ids are ignored
# Some models have one transformer for high noise levels and one for low. A LoRA's key `target` chooses between them.
LORA_TARGETS = {"high": "transformer", "low": "transformer_2"}
# Our fields that can provide the image for image-to-video.
IMAGE_FIELDS = ("input_reference", "first_frame_model", "last_frame", "keyframes", "reference_images")
# Maps each value of their field `task_type` to two tuples of our fields.
# The body needs at least one field of the first tuple, unless that is empty. It must have no field of the second tuple.
TASKS: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "T2V": ((), ("input_reference", "reference_video", "sound")),
    "I2V": (IMAGE_FIELDS, ()),
    "TI2V": ((), ()),
    "S2V": (("sound", "reference_sounds"), ()),
    "V2V": (("reference_video", "reference_videos"), ()),
    "T2I": ((), ("input_reference", "reference_video", "sound", "seconds")),
}
# OpenRouter sends references as a list, in which each entry has a `type`. This maps the types other than images to our fields.
REFERENCE_TYPES = {"video_url": "reference_video", "audio_url": "sound"}
# Our fields that take one video or audio file, each with the field that takes a list of them.
PLURAL_FIELDS = {"reference_video": "reference_videos", "sound": "reference_sounds"}
MAX_DOUBLINGS = 4  # of the frame rate
DEFAULT_UPSCALING_SCALE = 4  # SGLang's

Quality = Literal[
    "auto",
    "default",
    "standard",
    "low",
    "medium",
    "high",
    "xhigh",
    "max",
    "hd",
    "lossless",
    "exact",
    "extra-high",
]
# Our `acceleration` for each of their `quality` levels. The levels not listed use the model's default.
QUALITIES = {
    **dict.fromkeys(("low", "medium"), REGULAR_ACCELERATION),
    **dict.fromkeys(("high", "xhigh", "extra-high", "max", "hd", "lossless", "exact"), NO_ACCELERATION),
}


@dataclass(frozen=True)
class Wrapper:
    """A rule for a field that wraps other fields: they are moved to the top level of the body."""

    def apply(self, name: str, value: Any, rest: Body) -> Body:
        wrapped = drop_blanks(Body(_read_object(value, field=name), is_json=True))
        for field, inner in wrapped.fields.items():
            rest = _add(rest, field, inner, source=f"{name}.{field}")
        check_count(rest.fields)
        with_blanks = {field: inner for field, inner in wrapped.with_blanks.items() if field in wrapped.fields or field not in rest.fields}
        return replace(rest, with_blanks={**with_blanks, **rest.with_blanks})


@dataclass(frozen=True)
class Synonym:
    """A rule for another name of our field `ours`. If the body has both, they must agree; with `yields`, ours simply wins."""

    ours: str
    yields: bool = False

    def apply(self, name: str, value: Any, rest: Body) -> Body:
        if self.yields and self.ours in rest.fields:
            return rest
        if self.ours in PLURAL_FIELDS and len(media := _listed(value, field=name)) > 1:
            return _rename(rest, PLURAL_FIELDS[self.ours], media, source=name)
        if self.ours in MEDIA_NAMES:
            value = _single(value, field=name)
        return _rename(rest, self.ours, value, source=name)


@dataclass(frozen=True)
class References(Synonym):
    """A list of media. One image alone is the field `ours`; else they are OpenRouter's references."""

    def apply(self, name: str, value: Any, rest: Body) -> Body:
        media = _listed(value, field=name)
        is_one_image = len(media) == 1 and _reference_field(media[0]) is None
        if is_one_image and "frame_images" not in rest.fields:
            return super().apply(name, value, rest)
        return _read_references(name, media, rest)


@dataclass(frozen=True)
class Neutral:
    """A field that changes nothing with one of these `values`. Any other is refused."""

    values: tuple[object, ...]
    way_out: str

    def apply(self, name: str, value: Any, rest: Body) -> Body:
        if parse_text(value, field=name) not in self.values:
            raise _unsupported(name, value, self.way_out)
        return rest


@dataclass(frozen=True)
class Ignored:
    """A field that changes no video, whatever its value: it tunes a feature that is off, or concerns only the other server."""

    def apply(self, name: str, value: Any, rest: Body) -> Body:
        return rest


@dataclass(frozen=True)
class ByValue:
    """A field whose value decides what it means, for every model."""

    apply: Callable[[str, Any, Body], Body]


@dataclass(frozen=True)
class ByModel:
    """A field whose meaning depends on the model."""

    apply: Callable[[str, Any, Body, Family], Body]


def _read_references(name: str, media: list[Any], rest: Body) -> Body:
    """Give each of OpenRouter's references to the field for its type."""
    for one, several in PLURAL_FIELDS.items():
        found = [medium for medium in media if _reference_field(medium) == one]
        if len(found) == 1:
            rest = _rename(rest, one, found[0], source=name)
        elif found:
            rest = _rename(rest, several, found, source=name)
    images = [medium for medium in media if _reference_field(medium) is None]
    return _rename(rest, "reference_images", images, source=name) if images else rest


def _reference_field(medium: Any) -> str | None:
    """Return our field for a reference, or None for an image."""
    return REFERENCE_TYPES.get(str(medium.get("type"))) if isinstance(medium, Mapping) else None


def _read_frames(name: str, value: Any, rest: Body, family: Family) -> Body:
    """Read OpenRouter's images for the first and the last frame."""
    unused = ["first_frame", "last_frame"]
    for each in _listed(value, field=name):
        image = dict(_read_object(each, field=name))
        frame = image.pop("frame_type", None)
        if frame not in unused:
            message = f"{name}: frame_type must be first_frame or last_frame, each at most once, got {shown(frame)}"
            raise InvalidRequestError(message, field=name)
        unused.remove(frame)
        if image.keys() <= {"type"}:
            raise InvalidRequestError(f"{name}: the {frame} has no image; send its image_url", field=name)
        if frame == "first_frame":
            rest = _rename(rest, "input_reference", image, source=name)
        elif "keyframe_interpolation" in pipelines_of(family):
            # The reader moves it to the end, once the length is fitted.
            rest = _rename(rest, "keyframes", [{**image, "frame": 1}], source=name)
            rest = replace(rest, ends_with_keyframe=True)
        else:
            rest = _rename(rest, "last_frame", image, source=name)
    return rest


def _read_loras(name: str, value: Any, rest: Body, family: Family) -> Body:
    """Read one LoRA, or SGLang's list of them."""
    known = family.loras
    loras = [_read_lora(_read_object(each, field=name), known) for each in _listed(value, field=name)]
    return _rename(rest, "loras", loras, source=name) if loras else rest


def _read_lora(lora: Mapping[str, Any], known: Mapping[str, LoraFile]) -> dict[str, Any]:
    """Find a LoRA by its file's name, or else by its label. No request opens a path."""
    if unknown := [key for key in lora if key not in LORA_KEYS]:
        field = f"lora.{unknown[0]}"
        raise InvalidRequestError(f"{field} is not a field; send name and scale", field=field)
    files = [PurePosixPath(str(lora[key])).name for key in LORA_PATHS if lora.get(key)]
    names = [file.removesuffix(".safetensors") for file in files]
    names += [str(lora[key]) for key in LORA_NAMES if lora.get(key)]
    if not names:
        raise InvalidRequestError(f"lora needs a name or a path, got {shown(lora)}", field="lora")
    name = next((each for each in names if expand_pair_name(each, known=known)[0] in known), names[0])
    own_target = LORA_TARGETS.get(known[name].noise) if name in known else None
    if lora.get("target") not in (None, "all", own_target):
        way_out = "high_noise or low_noise in a file's name decides; leave it out"
        raise _unsupported("lora.target", lora["target"], way_out)
    scale = next((lora[key] for key in LORA_SCALES if lora.get(key) is not None), 1.0)
    return {"name": name, "scale": scale}


def _read_true_cfg(name: str, value: Any, rest: Body, family: Family) -> Body:
    """Read the scale of guidance by a second pass, as opposed to one that a network embeds."""
    if family.takes_true_cfg_scale:  # then the others ignore `guidance_scale`
        rest = _without(rest, "guidance_scale")
    elif parse_text(value, field=name) in (0, 1):
        return rest
    elif family.embeds_guidance:
        raise _unsupported(name, value, f"{family.name} embeds its guidance; send guidance_scale")
    return _rename(rest, "guidance_scale", value, source=name)


def _read_text_length(name: str, value: Any, rest: Body, family: Family) -> Body:
    if family.text_window is None:
        raise _unsupported(name, value, "the model decides how much it reads; leave it out")
    _, tokens = family.text_window
    rule = Neutral((tokens,), f"{family.name} reads {tokens} tokens; leave it out")
    return rule.apply(name, value, rest)


def _read_audio(name: str, value: Any, rest: Body, family: Family) -> Body:
    """Mute a video whose model would make audio. Uploaded audio is not generated, so it stays."""
    wants_audio = parse_text(value, field=name)
    if wants_audio not in (False, family.makes_audio):
        ability = "makes audio" if family.makes_audio else "makes no audio"
        raise _unsupported(name, value, f"send true or false; {family.name} {ability}")
    may_make_audio = family.makes_audio or "remote" in family.architecture.pipelines
    if not may_make_audio or "sound" in (*rest.fields, *rest.files):
        return rest
    if wants_audio and "mute" not in rest.fields:
        return rest
    return _rename(rest, "mute", not wants_audio, source=name)


def _read_quality(name: str, value: Any, rest: Body) -> Body:
    if value not in get_args(Quality):
        raise _unsupported(name, value, "num_inference_steps sets the quality")
    return _rename(rest, "acceleration", QUALITIES[value], source=name) if value in QUALITIES else rest


def _read_interpolation(name: str, value: Any, rest: Body) -> Body:
    """Read SGLang's frame interpolation, which doubles the frame rate `frame_interpolation_exp` times."""
    if not _is_enabled(name, value, rest, path_field="frame_interpolation_model_path"):
        return rest
    doublings = parse_text(rest.fields.get("frame_interpolation_exp", 1), field="frame_interpolation_exp")
    if isinstance(doublings, bool) or doublings not in range(1, MAX_DOUBLINGS + 1):
        raise _unsupported("frame_interpolation_exp", doublings, f"send 1 to {MAX_DOUBLINGS}")
    return _rename(rest, "frame_multiplier", 2 ** int(doublings), source=name)


def _read_upscaling(name: str, value: Any, rest: Body) -> Body:
    if not _is_enabled(name, value, rest, path_field="upscaling_model_path"):
        return rest
    return _rename(rest, "upscale_by", rest.fields.get("upscaling_scale", DEFAULT_UPSCALING_SCALE), source=name)


def _is_enabled(name: str, value: Any, rest: Body, *, path_field: str) -> bool:
    """Return whether a field turns a stage on. Raises InvalidRequestError if the request also names that stage's weights."""
    if (is_enabled := parse_text(value, field=name)) not in (True, False):
        raise _unsupported(name, value, "send true or false")
    if is_enabled and path_field in rest.fields:
        raise _unsupported(path_field, rest.fields[path_field], "only the operator names model files; leave it out")
    return bool(is_enabled)


def _read_provider(name: str, value: Any, rest: Body) -> Body:
    """Accept OpenRouter's choice among providers, but not the settings that it passes on to them."""
    if options := _read_object(value, field=name).get("options"):
        raise _unsupported(f"{name}.options", options, "send these settings as fields of the request")
    return rest


def _read_task(name: str, value: Any, rest: Body, family: Family) -> Body:
    """Check that a request has the media of its task, since they decide what is made."""
    if (task := str(value).upper()) not in TASKS:
        raise _unsupported(name, value, "the media decide; leave it out")
    needed, excluded = TASKS[task]
    sent = {*rest.fields, *rest.files}
    if needed and sent.isdisjoint(needed):
        raise InvalidRequestError(f"{name} {task} needs {needed[0]}; send that too, or leave {name} out", field=name)
    if other := next((field for field in excluded if field in sent), None):
        raise InvalidRequestError(f"{name} {task} takes no {other}; leave one out", field=name)
    return _rename(rest, "num_frames", 1, source=name) if task == "T2I" else rest


ENCODING = "the operator sets the encoding, by video_crf and video_preset; leave it out"
CACHING = "send acceleration: regular instead, which skips passes"
PROFILING = "each video has the seconds of its steps in `stages`; leave it out"

# Rules apply in this order, so a field comes before those that it may turn into.
FIELDS: Mapping[str, Wrapper | Synonym | Neutral | Ignored | ByValue | ByModel] = {
    "extra_body": Wrapper(),
    "extra_json": Wrapper(),
    "extra_args": Wrapper(),
    "extra_params": Wrapper(),
    "diffusers_kwargs": Wrapper(),
    "video_params": Wrapper(),
    "image_reference": Synonym("input_reference"),
    "input_references": References("input_reference"),
    "reference_url": Synonym("input_reference"),
    "video_reference": Synonym("reference_video"),
    "video_url": Synonym("reference_video"),
    "audio_reference": Synonym("sound"),
    "sample_solver": Synonym("sampler"),
    "cfg_gate_step": Synonym("guidance_reuse_after"),
    "duration": Synonym("seconds"),
    "callback_url": Synonym("webhook_url"),
    "safety_identifier": Synonym("user", yields=True),
    "num_outputs_per_prompt": Synonym("n"),
    "n": Neutral((1,), "a request makes one video; send a request for each"),
    "quality": ByValue(_read_quality),
    "style": Neutral(("vivid",), "describe the style in the prompt"),
    "partial_images": Neutral((0,), "images are not streamed; leave it out"),
    "generator_device": Neutral(("cpu", "cuda"), "noise is drawn on the CPU; leave it out"),
    "enable_teacache": Neutral((False,), CACHING),
    "enable_cache_dit": Neutral((False,), CACHING),
    "cache_dit_params": Ignored(),
    "attention_backend_override": Neutral((), "the operator sets the model's option attention"),
    "allow_dynamic_batching": Ignored(),
    "vae_decoder": Neutral(("full",), "ask for a draft to get a rough video sooner"),
    "use_diffusion_decoder": Neutral((False,), "leave it out"),
    "preview_interval": Neutral((0,), "GET /v1/videos/{id}/events sends previews; leave it out"),
    "progressive_mode": Neutral(("fullres",), "leave it out"),
    "progressive_levels": Ignored(),
    "progressive_delta": Ignored(),
    "enable_frame_interpolation": ByValue(_read_interpolation),
    "frame_interpolation_exp": Ignored(),
    "frame_interpolation_scale": Ignored(),
    "frame_interpolation_model_path": Ignored(),
    "enable_upscaling": ByValue(_read_upscaling),
    "upscaling_scale": Ignored(),
    "upscaling_model_path": Ignored(),
    "output_quality": Neutral(("default",), ENCODING),
    "output_compression": Neutral((100,), ENCODING),
    "x264_preset": Neutral((), ENCODING),
    "output_path": Neutral((), "download the file from GET /v1/videos/{id}/content instead"),
    "video_path": Neutral((), "no request opens a path; upload the file as reference_video"),
    "start_time_seconds": Neutral((0,), "cut the video before you send it"),
    "sound_duration": Neutral((), "the audio is as long as the video; leave it out"),
    "characters": Neutral(([],), "describe them in the prompt, or use a LoRA"),
    "profile": Neutral((False,), PROFILING),
    "profile_all_stages": Ignored(),
    "num_profiled_timesteps": Ignored(),
    "perf_dump_path": Neutral((), PROFILING),
    "return_stage_metrics": Ignored(),
    "vae_use_slicing": Ignored(),
    "vae_use_tiling": Ignored(),
    "provider": ByValue(_read_provider),
    "session_id": Ignored(),
    "trace": Ignored(),
    "previous_job_id": Neutral((), "ask POST /v1/videos/edits or POST /v1/videos/extensions"),
    "upscale_factor": Neutral((1,), "send upscale_by, or ask for a larger size"),
    "creativity": Neutral((), "it is for models that upscale a video; leave it out"),
    "frame_images": ByModel(_read_frames),
    "lora": ByModel(_read_loras),
    "true_cfg_scale": ByModel(_read_true_cfg),
    "max_sequence_length": ByModel(_read_text_length),
    "task_type": ByModel(_read_task),
    "generate_sound": ByModel(_read_audio),
    "generate_audio": ByModel(_read_audio),
}
# Our own fields that some models lack, each with the values that turn it off.
TURNED_OFF: Mapping[str, tuple[object, ...]] = {
    "guidance_scale": (0, 1),
    "guidance_rescale": (0,),
    "guidance_reuse_after": (1,),
    "enhance_prompt": (False,),
    "acceleration": (NO_ACCELERATION,),
}
MAY_HOLD_MEDIA = {"frame_images"} | frozenset(
    name for name, rule in FIELDS.items() if isinstance(rule, Wrapper) or (isinstance(rule, Synonym) and rule.ours in MEDIA_NAMES)
)


def translate(body: Body, *, keep: Container[str] = ()) -> Body:
    """Drop blank fields, and apply the rules that hold for every model.

    `keep` are fields that the route reads itself. Raises InvalidRequestError.
    """
    body = drop_blanks(body)
    for name, rule in FIELDS.items():
        if isinstance(rule, Wrapper) and isinstance(body.with_blanks.get(name), dict):  # it may hold only a plugin's `{}`
            body = restore_blanks(body, names=(name,))
        if name in body.fields and name not in keep and not isinstance(rule, ByModel):
            with errors_as_sent(body):
                body = rule.apply(name, body.fields[name], _without(body, name))
    return _read_seed(_read_sides(_rename_files(body)))


def translate_references(body: Body) -> Body:
    """Read `input_references` as OpenRouter does, where even one image is not the first frame."""
    name = "input_references"
    if body.fields.get(name) is None:
        return body
    return _read_references(name, _listed(body.fields[name], field=name), _without(body, name))


def list_references(family: Family, body: Body) -> Body:
    """Read `reference_video` and `sound` as lists of one, for a model that takes several. An edit keeps its own
    meaning.

    One image in `input_references` is a reference too, if the model needs references.
    """
    is_listed = body.sent_as.get("input_reference") == "input_references" and "input_reference" in body.fields
    if is_listed and "reference_images" in family.required_fields:
        body = _rename(_without(body, "input_reference"), "reference_images", [body.fields["input_reference"]], source="input_references")
    for one, several in PLURAL_FIELDS.items():
        if several not in family.max_references or body.is_edit:
            continue
        source = body.sent_as.get(one, one)
        if one in body.files:
            place = f"{several}.0"
            others = {name: file for name, file in body.files.items() if name != one}
            body = replace(body, files=others).with_files({place: body.files[one]})
            body = _rename(body, several, [{"file": place}], source=source)
        if one in body.fields:
            body = _rename(_without(body, one), several, [body.fields[one]], source=source)
    return body


def translate_for(family: Family, body: Body, *, known: Container[str]) -> Body:
    """Apply the remaining rules, for a pipeline with the `known` fields."""
    for name, rule in FIELDS.items():
        if name in body.fields and name not in known and isinstance(rule, ByModel):
            body = rule.apply(name, body.fields[name], _without(body, name), family)
    guidance = parse_text(body.fields.get("guidance_scale"), field="guidance_scale")
    for name, values in {**TURNED_OFF, "guidance_scale_2": (guidance,)}.items():
        if name not in known and parse_text(body.fields.get(name), field=name) in values:
            body = _without(body, name)
    return body


@contextmanager
def errors_as_sent(body: Body) -> Iterator[None]:
    """Let errors about a translated field name the field that the client sent."""
    try:
        yield
    except InvalidRequestError as error:
        ours = (error.field or "").partition(".")[0]
        if (sent := body.sent_as.get(ours)) is None:
            raise
        raise type(error)(f"{sent}, read as {ours}: {error.message}", field=sent) from error


def _rename_files(body: Body) -> Body:
    for name, data in body.files.items():
        if isinstance(rule := FIELDS.get(name), Synonym) and rule.ours in MEDIA_NAMES:
            if rule.ours in body.fields or rule.ours in body.files:
                raise _conflict(name, rule.ours)
            files = {other: file for other, file in body.files.items() if other != name}
            sent_as = {**body.sent_as, rule.ours: name}
            body = replace(body, files={**files, rule.ours: data}, sent_as=sent_as)
    return body


def _read_sides(body: Body) -> Body:
    """Turn `width` and `height` into `size`."""
    width = body.fields.get("width")
    height = body.fields.get("height")
    if width is None and height is None:
        return body
    if width is None or height is None:
        missing, given = ("width", "height") if width is None else ("height", "width")
        message = f"{missing} is required beside {given}; or send size, such as 128x128"
        raise InvalidRequestError(message, field=missing)
    size = f"{whole_numbers(width)}x{whole_numbers(height)}"
    if body.fields.get("size") not in (None, "auto", size):
        message = f"size is {shown(body.fields['size'])}, but width and height say {shown(size)}"
        raise InvalidRequestError(f"{message}; leave one out", field="size")
    rest = _without(body, "width", "height")
    return replace(rest, fields={**rest.fields, "size": size})


def _read_seed(body: Body) -> Body:
    """Read -1 as any seed, and SGLang's list of one seed as that seed."""
    if "seed" not in body.fields:
        return body
    seed = body.fields["seed"]
    if isinstance(parse_text(seed, field="seed"), list):
        seed = _single(seed, field="seed")
    if seed in (-1, "-1"):
        return _without(body, "seed")
    return replace(body, fields={**body.fields, "seed": seed})


def _read_object(value: Any, *, field: str) -> dict[str, Any]:
    parsed = parse_text(value, field=field)
    if not isinstance(parsed, dict):
        raise InvalidRequestError(f"{field} must be a JSON object, got {shown(value)}", field=field)
    return parsed


def _listed(value: Any, *, field: str) -> list[Any]:
    """Return a list itself, and any other value as a list of one."""
    parsed = parse_text(value, field=field)
    return parsed if isinstance(parsed, list) else [parsed]


def _single(value: Any, *, field: str) -> Any:
    """Return the only item of a list, and any other value itself."""
    parsed = parse_text(value, field=field)
    if not isinstance(parsed, list):
        return parsed
    if len(parsed) != 1:
        raise InvalidRequestError(f"{field} must have one item, got {len(parsed)}", field=field)
    return parsed[0]


def _without(body: Body, *names: str) -> Body:
    fields = {name: value for name, value in body.fields.items() if name not in names}
    return replace(body, fields=fields)


def _add(body: Body, name: str, value: Any, *, source: str) -> Body:
    """Add a field. Raises InvalidRequestError if the body has it with another value."""
    there = body.fields.get(name, value)
    agrees = there == value or parse_text(there, field=name) == parse_text(value, field=source)
    if name in body.files or not agrees:
        raise _conflict(source, name)
    return replace(body, fields={**body.fields, name: there})


def _rename(body: Body, name: str, value: Any, *, source: str) -> Body:
    return replace(_add(body, name, value, source=source), sent_as={**body.sent_as, name: source})


def _conflict(source: str, name: str) -> InvalidRequestError:
    return InvalidRequestError(f"{source} and {name} set the same; leave one out", field=source)


def _unsupported(name: str, value: Any, way_out: str) -> InvalidRequestError:
    return InvalidRequestError(f"{name} {shown(value)} is not supported: {way_out}", field=name)
