"""Define plans: the graph of steps that makes one video, as pure data.

A pipeline builds a `Plan` from a request. Each `Step` holds a `Call` to one stage, whose inputs may be a `Ref` to an
earlier step's result. The server's dispatcher runs plans, and so does `local.py`.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from functools import cache, cached_property
from operator import is_
from typing import Any, ClassVar

from aiprod_components.values import Footage, LatentGrid, Loss, Upload, Video, VideoShape, footage_shape

EMPTY_MAPPING: Mapping[str, str] = {}  # an empty mapping, as a default argument
PLAIN_TYPES = frozenset((bool, int, float, str, type(None)))  # most of a call's values, which a search through it can skip


@dataclass(frozen=True)
class Ref[T]:
    """A reference to the result of an earlier step."""

    step: str


@dataclass(frozen=True)
class AsFootage(Ref[Any]):
    """A reference to a video file that an earlier step makes. The call gets it as `Footage`, the type of an uploaded video."""

    has_audio: bool = False


type Input[T] = Ref[T] | T  # an input of a call: a value, or a reference to the step that will compute it


@dataclass(frozen=True)
class Work:
    """The estimated cost of a call: passes through its network, tokens per pass, and bytes of the result."""

    network_calls: int
    tokens: int
    output_bytes: int


class Call[T]:
    """A request to one stage; `T` is the type of its result. Subclasses are frozen dataclasses that name their stage.

    `token_cost` is the cost of a token in the stage's network, relative to the denoiser's.
    """

    stage: ClassVar[str]
    token_cost: ClassVar[float] = 1.0

    def work(self, grid: LatentGrid) -> Work:
        """Estimate the call's cost. `grid` says how many tokens a video of a given size has."""
        raise NotImplementedError

    @property
    def left_out(self) -> str | None:
        """The work that this call skips because of the request's `acceleration` option, or None.

        It is text for printed plans and receipts, such as "12 of 60 passes".
        """
        return None


@dataclass(frozen=True)
class OtherFamily:
    """A second model family that runs some of a plan's steps."""

    name: str
    grid: LatentGrid


@dataclass(frozen=True)
class Step:
    """One call in a plan, under a name that is unique in the plan."""

    name: str
    call: Call[Any]
    other_family: OtherFamily | None = None  # None: the plan's own family runs the step
    # The step must run although the video does not need its result, like a moderation check.
    is_side_effect: bool = False
    after: tuple[str, ...] = ()  # names of the side-effect steps that must finish first; they do not affect this step's identity

    @property
    def stage_id(self) -> str:
        """The stage that runs the step, prefixed by its family if that is not the plan's: `denoiser` or
        `flux.denoiser`.
        """
        return self.call.stage if self.other_family is None else f"{self.other_family.name}.{self.call.stage}"

    @cached_property
    def inputs(self) -> tuple[str, ...]:
        """The names of the steps whose results the call needs, in the order in which it names them."""
        return tuple(dict.fromkeys(part.step for part in self.parts if isinstance(part, Ref)))

    @cached_property
    def parts(self) -> tuple[object, ...]:
        """The call and the objects inside it, as `parts_of` finds them."""
        return tuple(parts_of(self.call))


@dataclass(frozen=True)
class Plan:
    """A list of steps in dependency order. The last one without `is_side_effect` produces the video.

    `shape` is that video's shape, if a plugin or a film's shots decide it. Otherwise the request knows it.
    Such plans also have `prompts`, the texts that they give to models, `losses`, what they leave unused, and other `warnings`.
    """

    family: str
    pipeline: str
    grid: LatentGrid
    steps: tuple[Step, ...]
    shape: VideoShape | None = None
    prompts: tuple[str, ...] = ()
    losses: tuple[Loss, ...] = ()
    warnings: tuple[str, ...] = ()

    @property
    def output(self) -> str:
        return next(step.name for step in reversed(self.steps) if not step.is_side_effect)

    @property
    def other_families(self) -> list[str]:
        """The families besides its own that run some of its steps."""
        return list(dict.fromkeys(step.other_family.name for step in self.steps if step.other_family is not None))

    def work_of(self, step: Step) -> Work:
        """Estimate the cost of a step."""
        return step.call.work(self.grid if step.other_family is None else step.other_family.grid)


class PlanBuilder:
    """Collects the calls that a pipeline makes."""

    def __init__(self, *, family: str, pipeline: str, grid: LatentGrid) -> None:
        self._family = family
        self._pipeline = pipeline
        self._grid = grid
        self._steps: dict[str, Step] = {}

    def add[T](self, name: str, call: Call[T]) -> Ref[T]:
        """Add a step. Raises ValueError, which is a bug of the pipeline, when the name is taken or an input is missing."""
        step = Step(name, call)
        if name in self._steps:
            raise ValueError(f"the plan has a step {name!r} already")
        for source in step.inputs:
            if source not in self._steps:
                raise ValueError(f"step {name!r} reads {source!r}, which is not before it")
        self._steps[name] = step
        return Ref(name)

    def build(self) -> Plan:
        return Plan(self._family, self._pipeline, self._grid, tuple(self._steps.values()))


def split_stage_id(stage_id: str, *, family: str) -> tuple[str, str]:
    """Return family and stage of a `Step.stage_id`; `family` is the plan's."""
    other, _, stage = stage_id.rpartition(".")
    return other or family, stage


def begin_with(plan: Plan, first: Plan, *, name: str, instead_of: Upload) -> Plan:
    """Return a plan that runs `first` beforehand. Its result, the step `name`, replaces an upload.

    `first` may be another family's plan. The names of its other steps begin with `name` too.
    """
    begun = steps_within(first, name=name, family=plan.family)
    return replace(plan, steps=(*begun, *with_result_for(plan.steps, instead_of, name=name)))


def steps_within(part: Plan, *, name: str, family: str) -> tuple[Step, ...]:
    """Return a plan's steps as they stand in a larger plan of `family`. Its result is called `name`, and the other names begin so."""

    def family_of(step: Step) -> OtherFamily | None:
        own = step.other_family or OtherFamily(part.family, part.grid)
        return None if own.name == family else own

    return tuple(
        Step(_name_within(step.name, part, name), with_refs_within(step.call, part, name=name), family_of(step)) for step in part.steps
    )


def with_refs_within[T](value: T, part: Plan, *, name: str) -> T:
    """Return a value whose references have the names that `steps_within` gives."""
    return _map_parts(value, Ref, lambda ref: replace(ref, step=_name_within(ref.step, part, name)))


def _name_within(step: str, part: Plan, name: str) -> str:
    return name if step == part.output else f"{name}_{step}"


def with_result_for(steps: tuple[Step, ...], upload: Upload, *, name: str) -> tuple[Step, ...]:
    """Return steps that read the result of the step `name` instead of an upload."""

    def resolve(found: Upload) -> object:
        if found != upload:
            return found
        return AsFootage(name, bool(found.shape and found.shape.sound_tracks)) if isinstance(found, Footage) else Ref[Any](name)

    return tuple(replace(step, call=_map_parts(step.call, Upload, resolve)) for step in steps)


def steps_needed(plan: Plan) -> Plan:
    """Return the plan without the steps that its output does not depend on."""
    needed = {plan.output}
    for step in reversed(plan.steps):
        if step.name in needed:
            needed.update(step.inputs)
    return replace(plan, steps=tuple(step for step in plan.steps if step.name in needed))


def parts_of(value: object) -> Iterator[object]:
    """Yield a value and everything inside its tuples and dataclasses, except for plain numbers, texts and None."""
    waiting = [value]
    while waiting:
        yield (part := waiting.pop())
        waiting += [inner for inner in reversed(_contents(part)) if type(inner) not in PLAIN_TYPES]


def _contents(value: object) -> Sequence[object]:
    return value if isinstance(value, tuple) else [getattr(value, name) for name in _field_names(type(value))]


@cache
def _field_names(kind: type) -> tuple[str, ...]:
    """Return the fields of a dataclass, and none of another class. A job asks this for thousands of parts."""
    return tuple(field.name for field in fields(kind)) if is_dataclass(kind) else ()


def fill[T](call: Call[T], results: Mapping[str, object]) -> Call[T]:
    """Return the call with every Ref replaced by its step's result."""

    def result_of(ref: Ref[Any]) -> object:
        result = results[ref.step]
        if not (isinstance(ref, AsFootage) and isinstance(result, Video)):
            return result
        return Footage(result.data, footage_shape(result.shape, has_audio=ref.has_audio))

    return _map_parts(call, Ref, result_of)


def _map_parts(value: Any, kind: type[Any], resolve: Callable[[Any], object]) -> Any:
    """Return the value with everything of a kind replaced, however deep inside."""
    if isinstance(value, kind):
        return resolve(value)
    before = _contents(value)
    after = [part if type(part) in PLAIN_TYPES else _map_parts(part, kind, resolve) for part in before]
    if all(map(is_, before, after, strict=True)):
        return value
    return tuple(after) if isinstance(value, tuple) else replace(value, **dict(zip(_field_names(type(value)), after, strict=True)))


def identify(plan: Plan, *, fingerprint: str, own: Mapping[str, str] = EMPTY_MAPPING) -> dict[str, str]:
    """Return each step's identity: a hash of its stage's fingerprint, its call, and the identities of its inputs.

    Steps with equal identities have equal results, whatever their plans and names. `own` holds the fingerprints of stages that do not have
    the family's, by their `stage_id`.
    """
    identities: dict[str, str] = {}
    for step in plan.steps:
        content = json.dumps([own.get(step.stage_id, fingerprint), step.call.stage, _as_content(step.call, identities)])
        identities[step.name] = hashlib.sha256(content.encode()).hexdigest()
    return identities


def _as_content(value: Any, identities: Mapping[str, str]) -> Any:
    """Convert a value to JSON that differs for different values: 1, 1.0, "1" and true stay apart, and floats are exact."""
    if isinstance(value, float):
        return value + 0.0  # -0.0 equals 0.0, and not every database keeps the sign
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, Ref):
        return {"result of": identities[value.step]}
    if isinstance(value, Upload):
        return {type(value).__name__: value.digest}
    if isinstance(value, tuple):
        return [_as_content(item, identities) for item in value]
    if is_dataclass(value):
        return {type(value).__name__: {name: _as_content(getattr(value, name), identities) for name in _field_names(type(value))}}
    raise TypeError(f"a call cannot hold a {type(value).__name__}: {value!r}")


def uses_uploads(plan: Plan) -> dict[str, bool]:
    """Return for each step whether its result depends on an uploaded file."""
    found: dict[str, bool] = {}
    for step in plan.steps:
        found[step.name] = any(isinstance(part, Upload) for part in step.parts) or any(found[name] for name in step.inputs)
    return found


def cost_of(plan: Plan) -> float:
    """Estimate a plan's cost. The unit is the time that a thousand tokens take for one pass through the denoiser."""
    return sum(call_cost(step.call, plan.work_of(step)) for step in plan.steps)


def call_cost(call: Call[Any], work: Work) -> float:
    """Return the cost of a call's work, in the unit of `cost_of`."""
    return call.token_cost * work.network_calls * work.tokens / 1000


def describe(plan: Plan) -> dict[str, Any]:
    """Convert a plan to JSON with the cost of every step, for `POST /v1/plans` and `aiprod plan`.

    In the totals a token counts once per pass through the network.
    """
    works = [plan.work_of(step) for step in plan.steps]
    return {
        "family": plan.family,
        "pipeline": plan.pipeline,
        "output": plan.output,
        "steps": [_describe_step(step, work=work) for step, work in zip(plan.steps, works, strict=True)],
        "totals": {
            "network_calls": sum(work.network_calls for work in works),
            "tokens": sum(work.network_calls * work.tokens for work in works),
            "output_bytes": sum(work.output_bytes for work in works),
        },
    }


def _describe_step(step: Step, *, work: Work) -> dict[str, Any]:
    return {
        "name": step.name,
        "stage": step.call.stage,
        **({} if step.other_family is None else {"family": step.other_family.name}),
        "call": type(step.call).__name__,
        "inputs": list(step.inputs),
        **({"after": list(step.after)} if step.after else {}),
        "arguments": _describe_value(step.call),
        **({"left_out": step.call.left_out} if step.call.left_out else {}),
        "cost": round(call_cost(step.call, work), 6),
        "work": {"network_calls": work.network_calls, "tokens": work.tokens, "output_bytes": work.output_bytes},
    }


def _describe_value(value: Any) -> Any:
    if isinstance(value, Ref):
        return {"from": value.step}
    if isinstance(value, tuple):
        return [_describe_value(item) for item in value]
    if isinstance(value, Upload):
        return {"sha256": value.digest}
    if is_dataclass(value):
        return {field.name: _describe_value(getattr(value, field.name)) for field in fields(value)}
    return value
