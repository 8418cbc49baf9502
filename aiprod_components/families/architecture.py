"""Define `Architecture`, the record that connects a kind of model to its stages, pipelines and options.

Each architecture under `architectures/` creates one such record. Processes that do not load torch must be able to
read the records. So a record names its code by import paths, and that code is imported at first use.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

from aiprod_components.declarations import Code, load_code
from aiprod_components.families.options import Options
from aiprod_components.media.output.options import ENCODING_ARGS
from aiprod_components.plan import Plan

if TYPE_CHECKING:
    from aiprod_components.families.training import Training


# An "arg" is a key under a family's `args` in the Serve config.
LORA_BUDGET_ARGS = ("lora_gpu_bytes", "lora_host_bytes")  # the sizes of the LoRA caches on the GPU and in RAM
# The args that configure step skipping. `magnitudes` names a file with the calibration tables for MagCache.
ACCELERATION_ARGS = ("acceleration", "magnitudes")
# The args that an operator can give to any family, in addition to the options of its architecture.
COMMON_ARGS = (
    *LORA_BUDGET_ARGS,
    "weights",
    "loras",
    "prompt_enhancer",
    "depth_estimator",
    "pose_estimator",
    "flow_estimator",
    "reward",
    "watermark",
    *ENCODING_ARGS,
    *ACCELERATION_ARGS,
    "tiny_decoder",
    "plugins",
)
# The pipelines that an architecture can offer if it uses AIPROD's samplers, conditioning and guidance, instead of a library's.
OWN_SAMPLER_PIPELINES = (
    "ti2vid_two_stages",
    "ti2vid_one_stage",
    "distilled",
    "ic_lora",
    "keyframe_interpolation",
    "retake",
    "audio_to_video",
    "text_to_audio",
    "optical_flow",
)


@dataclass(frozen=True)
class Lazy[T]:
    """A function, class or value that is imported on demand. `path` has the form `package.module:name`."""

    path: str

    def load(self) -> T:
        return resolve_name(self.path)


@dataclass(frozen=True)
class StageCode:
    """The code and networks with which an architecture computes one stage.

    - `code`: the stage's class, which takes a family and `device`.
    - `networks`: the networks that the stage loads from the family's folder. The first is required, the others are optional.
    - `exists`: whether a family has this stage.
    - `can_batch`: whether requests of the same shape can be sampled in one batch.
    - `can_shard`: whether several GPUs can work on one request.
    - `modification`: returns a value that says how the stage permanently modifies its networks. Stages share a loaded network only
      if these values are equal.
    """

    code: Code
    networks: tuple[str, ...] = ()
    exists: Callable[[Any], bool] = lambda family: True
    can_batch: bool = False
    can_shard: bool = False
    modification: Callable[[Any], object] = lambda family: None

    def load(self) -> Callable[..., Any]:
        return load_code(self.code)


@dataclass(frozen=True)
class Architecture[F]:
    """A kind of model, with the code that serves it. `F` is the class of its families.

    - `names`: the family names that are reserved for it.
    - `recognizes`: whether this architecture serves the family with these args, judged by the content of the weights.
    - `default_name`: returns the family's name for a folder of weights, if the user gives none (None: the folder's name).
    - `options`: the args that a family takes in addition to `COMMON_ARGS`.
    - `common_args`: those of `COMMON_ARGS` that it takes.
    - `unknown_arg_error`: the message for an argument that it does not take.
    - `make`: builds a family from name, weights folder and options. It reads configs and headers, never weights.
    - `loads_plugin_classes`: whether its folders may name classes of plugins. `make` then gets the family's `Plugins` too.
    - `stages`: by their names in `graph.py`.
    - `pipelines`: by their names in `graph.py`.
    - `without_weights`: builds, from a hint at the version and options, a family that can be planned but not run (None:
      it has random weights, or none).
    - `outline`: returns a family on the meta device, for `aiprod fit` (None: it cannot be rehearsed).
    - `is_placed_by_weights`: whether it computes here without an `outline`, so that the sizes of its weights decide its layout.
    - `training`: what `aiprod train` needs (None: it cannot be trained).
    - `training_error`: returns why one of its families cannot be trained, or None.
    - `trains_audio`: whether its `training` has `sound`. These two stand here, so that checking a dataset needs no torch.
    - `trainable_models`: the short names of published models that it trains, in addition to `names`.
    - `convert`: turns a single checkpoint file into a folder, for `aiprod convert`.
    - `warnings`: returns the client's warnings for a family, a request and its plan.
    - `audio_is_optional`: whether videos are planned without audio when the pools lack the audio stages.
    - `preloads`: slow imports that its stages share; the tests' clusters make them once for all workers.
    """

    name: str
    options: type[Options]
    make: Lazy[Callable[..., F]]
    stages: Mapping[str, StageCode]
    pipelines: tuple[str, ...]
    names: tuple[str, ...] = ()
    recognizes: Callable[[Mapping[str, Any]], bool] = lambda args: False
    default_name: Callable[[str], str | None] = lambda weights: None
    common_args: tuple[str, ...] = COMMON_ARGS
    unknown_arg_error: str = "{option} is no option of {name}; its options are {options}"
    without_weights: Lazy[Callable[[str, Mapping[str, Any]], F]] | None = None
    outline: Lazy[Callable[[F], F]] | None = None
    training: "Lazy[Training[F]] | None" = None
    training_error: Lazy[Callable[[F], str | None]] | None = None
    trains_audio: bool = False
    trainable_models: tuple[str, ...] = ()
    convert: Lazy[Callable[..., list[str]]] | None = None
    warnings: Lazy[Callable[[F, Any, Plan], list[str]]] | None = None
    audio_is_optional: bool = False
    preloads: tuple[str, ...] = ()
    loads_plugin_classes: bool = False
    is_placed_by_weights: bool = False

    @property
    def computes_here(self) -> bool:
        """Whether its models need this cluster's devices, unlike one on another server."""
        return self.outline is not None or self.is_placed_by_weights
