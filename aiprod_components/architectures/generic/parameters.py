"""Read the signature of a pipeline's `__call__`, and decide how a request fills each of its parameters."""

import inspect
import math
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin

from aiprod_components.architectures.generic.splits import names_in, source_of
from aiprod_components.errors import CheckpointError
from aiprod_components.families.signature import Kind, MediaParameter, Parameter, Signature

SERVER_PARAMETERS = ("prompt", "height", "width", "generator", "seed", "output_type")  # parameters that the server fills for every request
NUM_FRAMES_NAMES = ("num_frames", "frames", "video_length")  # the names that the parameter for the number of frames may have
FRAME_RATE_NAMES = ("fps", "frame_rate", "target_fps")  # the names that the parameter for the frame rate may have
# The parameters that a request may not set, such as the batch size, the prompt's max length, and the server's files and devices.
HIDDEN_PARAMETERS = re.compile(
    r"_.*|return_.*|callback.*|num_\w+_per_prompt|batch_size|max_sequence_length|(.*_)?(path|file|url|dir|folder|device|dtype)s?(_.*)?"
    r"|.*(safety|guardrail).*"  # the model's built-in safety checks
)
IMAGE_FIELDS = {"image": "image", "last_image": "last_frame", "reference_images": "reference_images"}  # parameter -> request field
VIDEO_PARAMETERS = re.compile(r"(\w+_)?video|conditioning_frames")
MEDIA_PARAMETERS = re.compile(r"(\w+_)?(image|video|condition)s?|mask|conditioning_frames")  # even those that no request field fills
IMAGE_TO_VIDEO_CLASS = re.compile(r"Image(To|2)Video|(?<!T)I2V")  # these pipelines need `image`, even if it has a default
# Required parameters that are unsafe to take from a request. SanaWM allocates as many frames as its `action` string asks for.
UNBOUNDED_PARAMETERS = {"SanaWMPipeline": "action"}
KINDS: dict[type, Kind] = {float: "float", int: "int", bool: "bool", str: "str"}  # a union type gets the first kind that matches
MAX_DESCRIPTION = 300  # characters


@dataclass(frozen=True)
class DeclaredParameter:
    """A parameter of a pipeline's `__call__`."""

    parameter: inspect.Parameter
    description: str
    is_inherited: bool  # whether a parent class declares it, and receives it through `**kwargs`
    owner: str = ""  # the name of the class that declares it

    @property
    def is_unbounded(self) -> bool:
        return UNBOUNDED_PARAMETERS.get(self.owner) == self.parameter.name

    @property
    def is_required(self) -> bool:
        is_main_input = self.is_unbounded or (self.parameter.name == "image" and IMAGE_TO_VIDEO_CLASS.search(self.owner) is not None)
        return (is_main_input or self.parameter.default is inspect.Parameter.empty) and not self.is_inherited


def is_of_diffusers(pipeline_cls: type) -> bool:
    return pipeline_cls.__module__.partition(".")[0] == "diffusers"


def declared_by(pipeline_cls: type) -> dict[str, DeclaredParameter]:
    """Return the parameters of a pipeline class. If its `__call__` has `**kwargs`, the parent class's parameters are included."""
    found: dict[str, DeclaredParameter] = {}
    for depth, owner in enumerate(each for each in pipeline_cls.__mro__ if "__call__" in vars(each)):
        function = vars(owner)["__call__"]
        parameters = list(inspect.signature(function).parameters.values())[1:]
        with suppress(NameError, TypeError):  # annotations that are text may be valid only for a type checker
            parameters = list(inspect.signature(function, eval_str=True).parameters.values())[1:]
        read = names_in(source_of(function).body) if is_of_diffusers(owner) else {each.name for each in parameters}
        for each in parameters:
            is_named = each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)
            if is_named and (each.name in read or each.default is each.empty):  # the value of one that is never read would be ignored
                found.setdefault(each.name, DeclaredParameter(each, _description_of(each.name, function), depth > 0, owner.__name__))
        if not any(each.kind is each.VAR_KEYWORD for each in parameters):
            break
    return found


def _description_of(name: str, function: Any) -> str:
    """Return the first sentence that a docstring has for an argument."""
    entry = re.search(rf"^( +){name}(?: ?\(.*\))?:(.*(?:\n\1 +.*)*)", inspect.getdoc(function) or "", re.MULTILINE)
    return "" if entry is None else re.split(r"(?<=\.) (?=[A-Z])", " ".join(entry[2].split()))[0][:MAX_DESCRIPTION]


def read_signature(pipeline_cls: type) -> Signature:
    """Return how requests fill the parameters of a pipeline class. Raises CheckpointError if they cannot fill a required one."""
    declared = declared_by(pipeline_cls)
    plain = {name: found for name, each in declared.items() if not each.is_unbounded and (found := as_plain(each)) is not None}
    length = next((plain[name] for name in NUM_FRAMES_NAMES if name in plain), None)
    rate = next((plain[name] for name in FRAME_RATE_NAMES if name in plain), None)
    media = tuple(_find_media(declared, plain, has_length=length is not None))
    filled = {*SERVER_PARAMETERS, *(each.name for each in (length, rate, *media) if each is not None)}
    settings = tuple(each for name, each in plain.items() if name not in filled and not HIDDEN_PARAMETERS.fullmatch(name))
    filled |= {each.name for each in settings}
    if missing := [name for name, each in declared.items() if each.is_required and name not in filled]:
        problem = f"{pipeline_cls.__name__} needs the argument {missing[0]}, which no request can send"
        raise CheckpointError(problem, hint="let a plugin's subclass make it from numbers, texts or media (docs/extending/plugins.md)")
    unfilled = tuple(name for name in declared if name not in filled and name not in plain and MEDIA_PARAMETERS.fullmatch(name))
    return Signature(
        pipeline_cls.__name__, settings, media, tuple(name for name in SERVER_PARAMETERS if name in declared), length, rate, unfilled
    )


def _find_media(declared: dict[str, DeclaredParameter], plain: dict[str, Parameter], *, has_length: bool) -> Iterator[MediaParameter]:
    """Yield the parameters that take PIL images. The first video is `reference_video`, and later ones are `reference_videos`."""
    video_field = "reference_video"
    for name, each in declared.items():
        annotation = each.parameter.annotation
        # `last_image` is annotated as a tensor, but goes through the same preprocessing as `image`.
        if annotation is not inspect.Parameter.empty and name != "last_image" and not re.search(r"Image|list", str(annotation)):
            continue
        if name in IMAGE_FIELDS:
            yield MediaParameter(name, IMAGE_FIELDS[name], each.is_required)
        elif name == "mask_video":
            yield MediaParameter(name, name, each.is_required)
        elif VIDEO_PARAMETERS.fullmatch(name) and name not in plain:
            gives_length = video_field == "reference_video" and not has_length
            yield MediaParameter(name, video_field, each.is_required or gives_length)
            video_field = "reference_videos"


def as_plain(declared: DeclaredParameter) -> Parameter | None:
    """Return a parameter whose value JSON can carry, or None for any other, such as a tensor or a callback."""
    own = declared.parameter
    default: Any = None if own.default is own.empty else own.default
    items: list[Any] = [*default] if isinstance(default, list | tuple) else [] if default is None else [default]
    if any(type(item) not in KINDS or item in (math.inf, -math.inf) for item in items):
        return None
    options = _options_of(own.annotation)
    listed = [item for each in options if get_origin(each) in (list, tuple, Sequence) for item in _options_of(get_args(each)[0])]
    is_list = isinstance(default, list | tuple) or (default is None and _kind_of(options) is None)
    options = listed if is_list else options
    # The default counts too: some parameters have no annotation, or the annotation `int` and the default 4.5.
    if (kind := _kind_of([*options, *map(type, items)])) is None:
        return None
    choices = tuple(choice for each in options if get_origin(each) is Literal for choice in get_args(each) if choice is not None)
    value = None if default is None else tuple(items) if is_list else items[0]
    return Parameter(own.name, kind, is_list, value, declared.is_required, declared.is_inherited, choices, declared.description)


def _options_of(annotation: Any) -> list[Any]:
    return [*get_args(annotation)] if get_origin(annotation) in (Union, UnionType) else [annotation]


def _kind_of(options: list[Any]) -> Kind | None:
    types = [type(get_args(each)[0]) if get_origin(each) is Literal else each for each in options]
    return next((kind for each, kind in KINDS.items() if each in types), None)
