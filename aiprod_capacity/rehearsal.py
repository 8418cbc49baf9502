"""a plan -> each stage run without weights -> its memory and its work

The stages run their own code on PyTorch's meta device, whose tensors have a size and no numbers. What the device allocates is added up as
it comes and goes, and so are the operations. Of a sampling, one step is rehearsed.
"""

import math
import weakref
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, reduce
from typing import Any

import torch
import torch.fx.experimental._config as shapes  # there is no public name for the one setting that is needed
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode  # the only way to see every operation
from torch.utils._pytree import tree_iter
from torch.utils.flop_counter import flop_registry

from aiprod_capacity import onednn
from aiprod_capacity.cards import CardKind
from aiprod_components.calls import DecodeVideo, Denoise, DenoiseSound, Refine, Sample
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import Family
from aiprod_components.local import NoProgress
from aiprod_components.plan import Call, Plan, fill
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.values import Video

shapes.meta_nonzero_assume_all_nonzero = True  # a mask keeps all that it may keep
META, CPU = torch.device("meta"), torch.device("cpu")
# Reading a number from the device, which has none here. Stages only ask whether numbers are finite, or any is above zero.
READING = {"_local_scalar_dense", "item"}
COMPARING = {"is_nonzero", "equal", "allclose"}
ATTENTION = "scaled_dot_product_attention"
LARGE = 2**24  # numbers; larger tensors come back as a single zero that looks like them


@dataclass(frozen=True)
class Operation:
    """What one kernel computes and moves: floating-point operations of matrix products, and bytes read and written."""

    flops: int
    moved: int


@dataclass(frozen=True)
class StageNeeds:
    """What a stage needs: bytes of its weights, the most bytes at a time (with them), and its operations with their number."""

    weights: int
    peak: int
    operations: Mapping[Operation, float] = field(default_factory=dict[Operation, float])

    @cached_property
    def flops(self) -> float:
        return sum(each.flops * count for each, count in self.operations.items())

    def seconds(self, card: CardKind) -> float:
        """Return how long a card computes: each kernel takes as long as its arithmetic or its memory, whichever is slower."""
        return sum(card.seconds(flops=each.flops, moved=each.moved) * count for each, count in self.operations.items())

    def beside(self, other: "StageNeeds") -> "StageNeeds":
        """Return the needs of two calls to one stage, one after the other."""
        operations = Counter(dict(self.operations))
        operations.update(dict(other.operations))
        return StageNeeds(max(self.weights, other.weights), max(self.peak, other.peak), operations)


class Rehearsal:
    """The steps of a plan, run without weights. `steps` has what each of them needs.

    Raises ConfigError for a family that cannot be rehearsed, and for a plan in which another one takes steps.
    """

    def __init__(self, family: Family, plan: Plan) -> None:
        if other := next((step.place for step in plan.steps if step.other is not None), None):
            raise ConfigError(f"{other} is another model's stage, and only one model is rehearsed; leave first_frame_model out")
        self._family, self._plan = outlined(family), plan
        self._calls: dict[str, Call[Any]] = {}
        self.steps: dict[str, StageNeeds] = {}
        self._tried: list[tuple[str, Family, StageNeeds]] = []  # stages with other options; families have no hash
        results: dict[str, Any] = {}
        for step in plan.steps:
            self._calls[step.name] = fill(step.call, results)
            try:
                self.steps[step.name], results[step.name] = rehearse(self._family, self._calls[step.name])
            except (IndexError, RuntimeError) as error:
                raise ConfigError(f"{family.name} cannot be rehearsed: its {step.call.stage} asks for numbers ({error})") from error

    @cached_property
    def stages(self) -> dict[str, StageNeeds]:
        """What each stage needs. One without a step in the plan needs its weights."""
        family = self._family
        lacking = {*family.missing_weights, *family.missing_flow}
        return {stage: self.needs_of(stage) for stage in stages_of(family) if stage not in lacking}

    def calls(self, stage: str) -> bool:
        """Return whether the plan has a step for a stage."""
        return any(call.stage == stage for call in self._calls.values())

    def needs_of(self, stage: str, family: Family | None = None) -> StageNeeds:
        """Return what a stage needs for all its steps; `family` may have other options than the rehearsed one."""
        own = [name for name, call in self._calls.items() if call.stage == stage]
        if not own:
            return _prepare(self._family if family is None else outlined(family), stage)[1]
        if family is None:
            return reduce(StageNeeds.beside, (self.steps[name] for name in own))
        needs = next((needs for *tried, needs in self._tried if tried == [stage, family]), None)
        if needs is None:
            if family.options.dtype_name == self._family.options.dtype_name:
                needs = reduce(StageNeeds.beside, (rehearse(outlined(family), self._calls[name])[0] for name in own))
            else:  # the stage's inputs change too
                needs = Rehearsal(family, cut_after(self._plan, {stage})).needs_of(stage)
            self._tried.append((stage, family, needs))
        return needs


def cut_after(plan: Plan, stages: Collection[str]) -> Plan:
    """Return the plan up to its last step in one of these stages."""
    count = max((number for number, step in enumerate(plan.steps, start=1) if step.call.stage in stages), default=0)
    return replace(plan, steps=plan.steps[:count])


def outlined(family: Family) -> Family:
    """Return the family on the meta device. Raises ConfigError for a model that another server has."""
    if (outline := family.architecture.outline) is None:
        raise ConfigError(f"{family.name} is on another server, and needs nothing of the GPUs here; its engine says what it needs there")
    return outline.load()(family)


def rehearse(family: Family, call: Call[Any]) -> tuple[StageNeeds, Any]:
    """Run one call of an outlined family. Its result has zeros for numbers."""
    short = _shortened(call)
    stage, loaded, meter = _prepare(family, call.stage)
    with torch.inference_mode(), meter:  # in any other mode PyTorch takes attention apart before the meter sees it
        if isinstance(short, DecodeVideo):
            for _ in stage.frames(short, NoProgress()):  # nothing is encoded
                pass
            made: Any = Video(b"", short.video, "")
        else:
            made = stage.run(short, NoProgress())
    often = call.work(family.grid).network_calls / short.work(family.grid).network_calls
    beside = sum(family.lora(use.name).path.stat().st_size for use in getattr(call, "loras", ()))
    operations = {each: count * often for each, count in meter.operations.items()}
    return StageNeeds(loaded.weights + beside, meter.peak + beside, operations), made


def _prepare(family: Family, stage: str) -> tuple[Any, StageNeeds, "Meter"]:
    """Make a stage, and return it with what its weights take and the meter that has counted them."""
    with (meter := Meter()):
        made = make_stage(stage, family, device=META)
    weights = meter.begin()
    return made, StageNeeds(weights, weights), meter


def _shortened(call: Call[Any]) -> Call[Any]:
    """Return the call with as few steps as there can be, and without LoRAs, whose files would have to be read."""
    match call:
        case Denoise() | DenoiseSound() | Refine():
            return replace(call, sampling=replace(call.sampling, sigmas=(call.sampling.sigmas[0], 0.0)), loras=())
        case Sample():
            return replace(call, num_inference_steps=2, loras=(), schedule=replace(call.schedule, sigmas=None))
        case _:
            return call


class Meter(TorchDispatchMode):
    """Adds up what the meta device allocates and computes, and answers for the numbers that it does not have."""

    def __init__(self) -> None:
        super().__init__()
        self.operations: Counter[Operation] = Counter()
        self.peak = self._now = 0
        self._known = weakref.WeakSet[torch.UntypedStorage]()

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False  # it would import PyTorch's compiler, which takes seconds

    def begin(self) -> int:
        """Start counting anew, and return the bytes that are taken now."""
        self.operations.clear()
        self.peak = self._now
        return self._now

    def __torch_dispatch__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        given = dict(kwargs or {})
        name = func.__name__.partition(".")[0]
        tensors = list(_on_device((args, given)))
        if tensors and name in READING | COMPARING:
            return True if name in COMPARING or tensors[0].dtype == torch.bool else 1
        if tensors and name == "nonzero":
            return torch.zeros((1, args[0].ndim), dtype=torch.long)  # schedulers look so for their first step
        if name == "mkldnn_convolution":
            return self._convolve_as_onednn(*args)
        if name == ATTENTION:
            q, _, v = args[:3]
            made = q.new_empty((*q.shape[:-1], v.shape[-1]))  # a fused kernel never has all scores at once
        elif name == "unfold_backward":
            made = args[0].new_empty(args[1])  # PyTorch finds its size in a third of a second
        elif tensors and (host := _leaving(name, args, given)) is not None:
            return host
        else:
            if func._overloadpacket not in flop_registry:
                with self:
                    made = func.decompose(*args, **given)
                if made is not NotImplemented:
                    return made
            made = func(*args, **given)
        self._note(func, args, given, tensors, list(_on_device(made)))
        return made

    def _convolve_as_onednn(self, given: Tensor, weight: Tensor, bias: Tensor | None, *settings: Any) -> Tensor:
        """Count a convolution with the copies that oneDNN makes inside it, which are no operations of PyTorch."""
        padding, stride, dilation, groups = settings
        convolve, args = torch.ops.aten.convolution.default, (given, weight, bias, stride, padding, dilation, False, [0], groups)
        made = torch.empty_like(convolve(*args), memory_format=onednn.layout_of(given, weight))
        self._note(convolve, args, {}, list(_on_device(args)), [made])
        self.peak = max(self.peak, self._now + onednn.workspace(given, weight, made))
        return made

    def _note(self, func: Any, args: Sequence[Any], kwargs: Mapping[str, Any], given: list[Tensor], made: list[Tensor]) -> None:
        old = {tensor.untyped_storage() for tensor in given}
        for tensor in made:
            self._track(tensor.untyped_storage())
        is_view = made and all(tensor.untyped_storage() in old for tensor in made) and not func._schema.is_mutable
        if is_view or not (made or given):
            return
        if func.__name__.startswith(ATTENTION):
            q, k, v = args[:3]
            flops = 2 * q.numel() * k.shape[-2] + 2 * math.prod(q.shape[:-1]) * k.shape[-2] * v.shape[-1]
        elif (count := flop_registry.get(func._overloadpacket)) is not None:
            flops = int(count(*args, **kwargs, out_val=made[0]))
        else:
            flops = 0
        self.operations[Operation(flops, sum(tensor.numel() * tensor.element_size() for tensor in (*given, *made)))] += 1

    def _track(self, storage: torch.UntypedStorage) -> None:
        if storage in self._known:
            return
        self._known.add(storage)
        size = storage.nbytes()
        self._now += size
        self.peak = max(self.peak, self._now)
        weakref.finalize(storage, self._free, size)

    def _free(self, size: int) -> None:
        self._now -= size


def _on_device(value: Any) -> Iterator[Tensor]:
    leaves: Iterable[Any] = tree_iter(value)
    return (leaf for leaf in leaves if isinstance(leaf, Tensor) and leaf.device == META)


def _leaving(name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Tensor | None:
    """Return what a copy from the device to the host gives: zeros (None: this is no such copy)."""
    if name == "copy_":
        target, source = args[:2]
        return target if source.device == META != target.device else None
    named = next((each for each in (*args, *kwargs.values()) if isinstance(each, torch.device)), None)
    if name not in ("to", "_to_copy") or named != CPU:
        return None
    source = args[0]
    dtype = next((each for each in (*args, *kwargs.values()) if isinstance(each, torch.dtype)), source.dtype)
    if source.numel() > LARGE:
        return torch.zeros((), dtype=dtype).expand(source.shape)
    return torch.zeros(source.shape, dtype=dtype)
