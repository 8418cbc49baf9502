"""The record by which the rest of the code knows an architecture. Each folder under `architectures/` fills in one.

A record is read without torch. So it names its code by paths, which are imported at their first use.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from aiprod_components.families.options import Options
from aiprod_components.media.output.options import ENCODING_ARGS
from aiprod_components.plan import Plan

if TYPE_CHECKING:
    from aiprod_components.families.training import Training

F = TypeVar("F")
T = TypeVar("T")

LORA_BUDGETS = ("lora_gpu_bytes", "lora_host_bytes")
ACCELERATION_ARGS = ("acceleration", "magnitudes")
# What an operator can add to any family, beside the options of its architecture.
EXTRAS = (
    *LORA_BUDGETS,
    *("weights", "loras", "prompt_enhancer", "depth_estimator", "pose_estimator", "flow_estimator", "reward", "watermark"),
    *ENCODING_ARGS,
    *ACCELERATION_ARGS,
    "tiny_decoder",
)
# The pipelines for stages that take AIPROD's own samplers, conditioning and guidance.
SAMPLED = (
    *("ti2vid_two_stages", "ti2vid_one_stage", "distilled", "ic_lora", "keyframe_interpolation"),
    *("retake", "audio_to_video", "text_to_audio", "optical_flow"),
)


@dataclass(frozen=True)
class Lazy(Generic[T]):
    """A function, class or value, named `package.module:name`."""

    path: str

    def load(self) -> T:
        return resolve_name(self.path)


@dataclass(frozen=True)
class StageCode:
    """How an architecture computes a stage.

    code      the class, which takes a family and `device`
    networks  what it loads from the family's folder; the first is required, the others are used where they exist
    exists    whether a family has the stage
    batches   whether requests of one shape share its sampler steps
    shards    whether several GPUs can share the work of one request
    form      what it changes in its networks for good; only stages of equal form share a network
    """

    code: str | Callable[..., Any]
    networks: tuple[str, ...] = ()
    exists: Callable[[Any], bool] = lambda family: True
    batches: bool = False
    shards: bool = False
    form: Callable[[Any], object] = lambda family: None

    def load(self) -> Callable[..., Any]:
        return resolve_name(self.code) if isinstance(self.code, str) else self.code


@dataclass(frozen=True)
class Architecture(Generic[F]):
    """A kind of model, with the code that serves it. `F` is the class of its families.

    names             the names that only its families may have
    claims            whether it serves the family with these args, judged by the content of its weights
    default_name      weights that it claims -> their name, if the user gives none (None: that of their folder)
    options           what a family's args can say beside `EXTRAS`
    extras            those of `EXTRAS` that it takes
    refusal           the message for an argument that it does not take
    make              name, folder of weights, options -> a family; reads configs and headers, never weights
    stages            by their names in `stage_table.py`
    pipelines         by their names in `pipelines/__init__.py`
    without_weights   a hint at the version, options -> a family that can be planned but not run (None: it has random weights, or none)
    outline           a family -> the same on the meta device, for `aiprod fit` (None: it computes nothing here)
    training          what `aiprod train` needs of it (None: it cannot be trained)
    trained           the short names of published models that it trains, beside `names`
    convert           turns a single checkpoint file into a folder, for `aiprod convert`
    warnings          a family, a request and its plan -> what the client should know
    audio_is_optional whether pools without the stages for sound are planned silent
    preloads          slow imports that its stages share; the tests' clusters make them once for all workers
    """

    name: str
    options: type[Options]
    make: Lazy[Callable[[str, str | None, Any], F]]
    stages: Mapping[str, StageCode]
    pipelines: tuple[str, ...]
    names: tuple[str, ...] = ()
    claims: Callable[[Mapping[str, Any]], bool] = lambda args: False
    default_name: Callable[[str], str | None] = lambda weights: None
    extras: tuple[str, ...] = EXTRAS
    refusal: str = "{option} is no option of {name}; its options are {options}"
    without_weights: Lazy[Callable[[str, Mapping[str, Any]], F]] | None = None
    outline: Lazy[Callable[[F], F]] | None = None
    training: "Lazy[Training[F]] | None" = None
    trained: tuple[str, ...] = ()
    convert: Lazy[Callable[..., list[str]]] | None = None
    warnings: Lazy[Callable[[F, Any, Plan], list[str]]] | None = None
    audio_is_optional: bool = False
    preloads: tuple[str, ...] = ()
