"""Define the records that declare a part of the graph: `Plugin`, `Stage`, `Pipeline` and `Sampler`.

AIPROD declares its own graph with them (`graph.py`), and users declare theirs (`aiprod.plugins`).
Serve's controller imports this module, so keep it free of other imports.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pydantic import BaseModel

# A class or function, or its import path as "package.module:name". A path is imported only by the processes that run the code.
Code = str | Callable[..., Any]

# What a plugin's stage can work on, in the order in which such stages run.
LATENTS = "latents"
FRAMES = "frames"
FILE = "file"
PLUGIN_INPUTS = (LATENTS, FRAMES, FILE)


def load_code(code: Code) -> Callable[..., Any]:
    return resolve_name(code) if isinstance(code, str) else code


@dataclass(frozen=True)
class Pool:
    """The defaults of a stage's deployment. Its replicas and GPUs are set in the serve config.

    - `max_ongoing`: max calls that a replica accepts at once. One call computes while the others wait or do their CPU work.
    - `max_queued`: max calls that may wait for a replica in each calling process.
    - `drain_seconds`: seconds that a stopping replica has to finish its calls. This must outlast its longest step.
    - `is_light`: whether the stage is small. It then reserves almost no CPU, and a serve config need not list it.
      So a light stage must fit into the resources that the listed stages leave free.
    - `offloads`: whether the option `offload: group` keeps the stage's weights in RAM.
    """

    max_ongoing: int = 1
    max_queued: int = 32
    drain_seconds: float = 60
    is_light: bool = False
    offloads: bool = False


PLUGIN_POOL = Pool(max_ongoing=2, drain_seconds=300, is_light=True)


@dataclass(frozen=True)
class Stage:
    """A part of the graph that is served as a deployment of its own.

    Attributes:
      name: The deployment's name in the serve config, and the stage's name in receipts and metrics.
      code: The stage's class. It is built as `code(options, device)`, and has the method `run(value, call)`.
      takes: What `run` gets. For a plugin's stage, that is "latents", "frames" or "file", and it returns the same kind.
      when: Gets the plugin's request fields, and returns whether the stage runs. By default it always does.
      shape: Gets the video's shape and the fields, and returns the shape of the stage's result. By default it is the same.
      gpu_gb: The GPU memory that the stage needs, by which it is placed. With 0, it gets no GPU of its own.
      cost: Its time for a video, as a multiple of one pass through the denoiser. Quotas and scheduling count this.
    """

    name: str
    code: Code | None = None  # None for a built-in stage, since each architecture has its own class
    _: KW_ONLY
    takes: str
    when: Callable[[Any], bool] = lambda fields: True
    shape: Callable[[Any, Any], Any] = lambda video, fields: video
    gpu_gb: float = 0.0
    cost: float = 0.5
    gives: str = ""  # empty: what it takes
    pool: Pool = PLUGIN_POOL


@dataclass(frozen=True)
class Pipeline:
    """A way to make a video, which a request chooses as MODEL/NAME.

    Attributes:
      name: Its name in requests.
      code: A function `code(graph)` that calls models and stages, and returns the last clip.
    """

    name: str
    code: Code  # for a built-in pipeline, its subclass of `VideoRequest`
    _: KW_ONLY
    calls: str = ""  # the stages of a built-in pipeline, in order and without those for audio; a test compares them with its plan


@dataclass(frozen=True)
class Sampler:
    """A way to step from one noise level to the next.

    Attributes:
      code: A generator function that takes one step.
      evaluations: How often it asks the network in a step.
      adds_noise: Whether it calls `draw_noise`. Such a sampler must ask only once, at the start of the step.
    """

    code: Code
    evaluations: int = 1
    adds_noise: bool = False


@dataclass(frozen=True, kw_only=True, eq=False)
class Plugin:
    """Everything that a package adds to the graph.

    Attributes:
      fields: A pydantic model of the fields that requests gain. Each needs a default.
      options: A pydantic model of the options that the config sets. Files and folders have the type `Path`.
      stages: Its stages.
      pipelines: Its pipelines.
      schedulers: By name, functions `code(steps, shift=...)` that return `steps + 1` noise levels, falling from 1 to 0.
      samplers: Its samplers, by name.
      guiders: By name, functions `code(conditional, unconditional, scale=..., sigma=...)` that combine two estimates of the clean latents.
      diffusers: Its pipeline, scheduler and model classes for diffusers, which a folder's model_index.json may name.
    """

    fields: "type[BaseModel] | None" = None
    options: "type[BaseModel] | None" = None
    stages: Sequence[Stage] = ()
    pipelines: Sequence[Pipeline] = ()
    schedulers: Mapping[str, Code] = field(default_factory=dict[str, Code])
    samplers: Mapping[str, Sampler] = field(default_factory=dict[str, Sampler])
    guiders: Mapping[str, Code] = field(default_factory=dict[str, Code])
    diffusers: Sequence[Code] = ()

    @property
    def classes(self) -> dict[str, Code]:
        """Its classes for diffusers, by the names that a model_index.json has for them."""
        return {code.rpartition(":")[2] if isinstance(code, str) else code.__name__: code for code in self.diffusers}

    @property
    def code(self) -> list[Code]:
        """All classes and functions that it declares."""
        parts = (*self.stages, *self.pipelines, *self.samplers.values())
        functions = (*self.schedulers.values(), *self.guiders.values())
        return [*(part.code for part in parts if part.code is not None), *functions, *self.diffusers]
