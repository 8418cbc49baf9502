"""the blocks before a pipeline's loop -> its `loop_step`, once for each turn -> the blocks after it

The blocks before the loop draw noise and arrange tokens. They run on the host while a call is prepared.
The model's row has the form of its loop (`loops.py`).
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

import torch
from diffusers.modular_pipelines.modular_pipeline import LoopSequentialPipelineBlocks, PipelineState
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.hf.networks import load_errors, network_class
from aiprod_components.architectures.hf.preview import fit_colours, load_colours
from aiprod_components.architectures.modular.blocks import StageBlocks, hollow_network, shape_inputs
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.architectures.modular.loops import Latents, Named
from aiprod_components.architectures.modular.networks import load_transformer
from aiprod_components.calls import Pause, Sample
from aiprod_components.devices import CPU
from aiprod_components.errors import NumericalError
from aiprod_components.families.weight_sizes import arriving_bytes
from aiprod_components.kernels.fused import plain_forms
from aiprod_components.stages.base import Progress, run_steps
from aiprod_components.stages.prepared_sampling import PreparedSampling, PreparesSampling, count_token_bytes
from aiprod_components.stages.stage_loras import StageLoras
from aiprod_components.tensors import TensorTree


@dataclass(frozen=True)
class Begun:
    """What the blocks before the loop have made of a call, in main memory. Nothing changes it.

    values, groups  what the remaining blocks read, and diffusers' groups of its names
    schedulers      as they are before the first step
    generator       its state after the first noise
    """

    loop: Any
    after_loop: Sequence[Any]
    values: TensorTree
    groups: dict[str, list[str]]
    schedulers: Named
    generator: UInt8[Tensor, "N"]


@dataclass(frozen=True)
class LoopState:
    """A request between two steps. All but `done`, `latents`, `generator` and `heading` follow from its call.

    fixed      the values that no step changes
    generator  its state, which stays on the host: some loops draw noise
    heading    the clean latents that the last step predicted
    """

    call: Sample
    loop: Any
    after_loop: Sequence[Any]
    fixed: Values
    groups: dict[str, list[str]]
    schedulers: Named
    latents: Latents
    generator: UInt8[Tensor, "N"]
    total: int
    heading: Latents | None = None
    done: int = 0
    rows: int = 1


class ModularDenoiser(PreparesSampling):
    _family: ModularFamily

    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        self._family = family
        self._device = device
        self._inputs = family.kind.inputs.load()
        self._loop = family.kind.loop
        self._schedulers = {name: _load_scheduler(family, name, kind) for name, kind in self._loop.schedulers.items()}
        self._colours = load_colours(family, lambda vae: fit_colours(vae, scale=self._inputs.scale_pixels))
        (name,) = family.networks_of("denoiser")
        fuser = load_transformer(family, name, device=device)
        self._loras = StageLoras(family, fuser)
        self._hollow = {name: hollow_network(family, name)}
        self._on_device = StageBlocks(family, "denoiser", {name: fuser.model})
        self._token_bytes = round(family.kind.memory_factor * count_token_bytes([fuser.model]))
        self._arriving_bytes = arriving_bytes(family, "denoiser")

    def run(self, call: Sample | Pause | PreparedSampling, progress: Progress) -> TensorTree:
        return run_steps(self, call, progress)

    def prepared_bytes(self, call: Sample) -> int:
        encoded = (call.prompt_embeds, call.first_frame)
        return super().prepared_bytes(call) + sum(each.data.nbytes for each in encoded if isinstance(each, TensorTree))

    @torch.inference_mode()
    def _draw(self, call: Sample) -> Begun:
        """Run the blocks before the loop. They change their schedulers, so each call has a pipeline of its own."""
        given, values = cast(TensorTree, call.prompt_embeds).open(CPU)
        if call.first_frame is not None:
            values |= cast(TensorTree, call.first_frame).open(CPU)[1]
        values |= shape_inputs(call.video) | self._inputs.of_sampling(call, values)
        generator = torch.Generator().manual_seed(call.seed)
        schedulers = self._loop.for_call(self._schedulers, call)

        on_host = StageBlocks(self._family, "denoiser", {**self._hollow, **schedulers})
        blocks = on_host.choose(given)
        at = next(at for at, block in enumerate(blocks) if isinstance(block, LoopSequentialPipelineBlocks))
        made = on_host.run_some(blocks[:at], values | {"generator": generator})

        read = {each.name for block in blocks[at:] for each in block.inputs}.union(*made.kwargs_mapping.values()) - {"generator"}
        kept = TensorTree.of({name: value for name, value in made.values.items() if name in read})
        return Begun(blocks[at], blocks[at + 1 :], kept, made.kwargs_mapping, schedulers, generator.get_state())

    @torch.inference_mode()
    def start(self, call: Sample | PreparedSampling) -> LoopState:
        prepared = PreparedSampling.of(call)
        begun: Begun = prepared.drawn or self._draw(prepared.call)
        fixed = begun.values.open(self._device)
        latents = {name: fixed.pop(name) for name in self._loop.changes}
        total = len(self._loop.levels(fixed))
        return LoopState(
            prepared.call, begun.loop, begun.after_loop, fixed, begun.groups, begun.schedulers, latents, begun.generator, total
        )

    def kind(self, state: LoopState) -> Hashable:
        return state.call.video, state.call.loras

    def step(self, states: Sequence[LoopState]) -> list[LoopState]:
        """Take one step for each state, one after the other: the blocks take no batches."""
        return [self._step(state) for state in states]

    @torch.inference_mode()
    def _step(self, state: LoopState) -> LoopState:
        # The blocks change schedulers, latents and the generator in place, and a step that fails may be taken again.
        schedulers = self._loop.for_step(state.schedulers, state.done)
        generator = torch.Generator()
        generator.set_state(state.generator)
        values = state.fixed | {name: each.clone() for name, each in state.latents.items()} | {"generator": generator}
        pipeline = self._on_device.pipeline
        pipeline.update_components(**schedulers)
        own = state.loop.get_block_state(PipelineState(values=values, kwargs_mapping=state.groups))
        self._loras.load(state.call.loras)
        with plain_forms(self._family.options.reference), self._loras.beside([state.call.loras]):
            _, own = state.loop.loop_step(pipeline, own, **self._loop.arguments(values, state.done))

        after = own.as_dict()
        latents = {name: after[name] for name in state.latents}
        heading = self._loop.predicted(state.latents, after, schedulers, state.done)
        return replace(state, latents=latents, generator=generator.get_state(), heading=heading, done=state.done + 1)

    def finish(self, state: LoopState) -> TensorTree:
        """Return what the decoders read. Raises NumericalError when numbers overflowed."""
        if not all(each.isfinite().all() for each in state.latents.values()):
            raise NumericalError("the latents are not finite after the last step; lower the scales of loras")
        return TensorTree.of(self._unpack(state, state.latents))

    def foresee(self, before: LoopState, after: LoopState) -> TensorTree:
        assert after.heading is not None, "a pause follows a step"
        return self.finish(replace(after, latents=after.heading))

    def keep(self, state: LoopState) -> TensorTree:
        return TensorTree.of({"done": state.done, "latents": state.latents, "generator": state.generator})

    def resume(self, state: LoopState, kept: TensorTree) -> LoopState:
        changed = kept.open(CPU)
        latents = {name: each.to(self._device) for name, each in changed.pop("latents").items()}
        return replace(state, latents=latents, **changed)

    def preview(self, before: LoopState, after: LoopState) -> UInt8[Tensor, "T h w 3"] | None:
        if self._colours is None or after.heading is None:
            return None
        return self._colours.frames(self._unpack(after, after.heading)["latents"])

    def _unpack(self, state: LoopState, latents: Latents) -> Latents:
        made = self._on_device.run_some(state.after_loop, {**state.fixed, **latents}).values
        return {name: made[name] for name in latents}


def _load_scheduler(family: ModularFamily, name: str, kind: str) -> Any:
    with load_errors(family.part(name)):
        return network_class("diffusers", kind).from_pretrained(family.part(name), local_files_only=True)
