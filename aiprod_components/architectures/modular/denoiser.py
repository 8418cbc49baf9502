"""the blocks before a pipeline's loop -> its `loop_step`, once for each turn -> the blocks after it

Only the loop runs on the device. The other blocks draw noise and arrange tokens, and run on the host.
"""

import copy
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

import torch
from diffusers.modular_pipelines.modular_pipeline import LoopSequentialPipelineBlocks, PipelineState
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.hf.networks import load_errors, network_class
from aiprod_components.architectures.hf.preview import fit_colours, load_colours
from aiprod_components.architectures.modular.blocks import StageBlocks, shape_inputs
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import Values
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

Latents = Mapping[str, Tensor]


@dataclass(frozen=True)
class LoopState:
    """A request between two steps. All but `done`, `latents` and `heading` follow from its call.

    fixed, groups  the values that no step changes, and diffusers' groups of their names
    schedulers     as they are before the first step
    heading        the clean latents that the last step predicted
    """

    call: Sample
    loop: Any
    after_loop: Sequence[Any]
    fixed: Values
    groups: dict[str, list[str]]
    schedulers: Values
    latents: Latents
    heading: Latents | None = None
    done: int = 0
    rows: int = 1

    @property
    def total(self) -> int:
        return len(self.fixed["timesteps"])


class ModularDenoiser(PreparesSampling):
    _family: ModularFamily

    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        self._family = family
        self._device = device
        self._inputs = family.kind.inputs.load()
        self._schedulers = {name: _load_scheduler(family, name) for name in family.kind.schedulers.values()}
        self._colours = load_colours(family, lambda vae: fit_colours(vae, scale=self._inputs.scale_pixels))
        (name,) = family.networks_of("denoiser")
        fuser = load_transformer(family, name, device=device)
        self._loras = StageLoras(family, fuser)
        self._on_host = StageBlocks(family, "denoiser", {})
        self._on_device = StageBlocks(family, "denoiser", {name: fuser.model})
        self._token_bytes = round(family.kind.memory_factor * count_token_bytes([fuser.model]))
        self._arriving_bytes = arriving_bytes(family, "denoiser")

    def run(self, call: Sample | Pause | PreparedSampling, progress: Progress) -> TensorTree:
        return run_steps(self, call, progress)

    def _draw(self, call: Sample) -> None:
        """Draw nothing ahead: the blocks draw in their own order."""

    @torch.inference_mode()
    def start(self, call: Sample | PreparedSampling) -> LoopState:
        sample: Sample = PreparedSampling.of(call).call
        given, values = cast(TensorTree, sample.prompt_embeds).open(CPU)
        if sample.first_frame is not None:
            values |= cast(TensorTree, sample.first_frame).open(CPU)[1]
        values |= shape_inputs(sample.video) | self._inputs.of_sampling(sample, values)
        values["generator"] = torch.Generator().manual_seed(sample.seed)

        blocks = self._on_host.choose(given)
        at = next(at for at, block in enumerate(blocks) if isinstance(block, LoopSequentialPipelineBlocks))
        schedulers = copy.deepcopy(self._schedulers)
        if sample.schedule.flow_shift is not None:
            schedulers["scheduler"].set_shift(sample.schedule.flow_shift)
        self._on_host.pipeline.update_components(**schedulers)
        begun = self._on_host.run_some(blocks[:at], values)

        read = {each.name for block in blocks[at:] for each in block.inputs}.union(*begun.kwargs_mapping.values())
        fixed = TensorTree.of({name: value for name, value in begun.values.items() if name in read}).open(self._device)
        latents = {name: fixed.pop(name) for name in self._family.kind.schedulers}
        return LoopState(sample, blocks[at], blocks[at + 1 :], fixed, begun.kwargs_mapping, schedulers, latents)

    def kind(self, state: LoopState) -> Hashable:
        return state.call.video, state.call.loras

    def step(self, states: Sequence[LoopState]) -> list[LoopState]:
        """Take one step for each state, one after the other: the blocks take no batches."""
        return [self._step(state) for state in states]

    @torch.inference_mode()
    def _step(self, state: LoopState) -> LoopState:
        # The blocks change schedulers and latents in place, and a step that fails may be taken again.
        schedulers = {name: copy.copy(scheduler) for name, scheduler in state.schedulers.items()}
        values = state.fixed | {name: each.clone() for name, each in state.latents.items()}
        for scheduler in schedulers.values():
            scheduler.set_begin_index(state.done)
        pipeline = self._on_device.pipeline
        pipeline.update_components(**schedulers)
        own = state.loop.get_block_state(PipelineState(values=values, kwargs_mapping=state.groups))
        self._loras.load(state.call.loras)
        with plain_forms(self._family.options.reference), self._loras.beside([state.call.loras]):
            _, own = state.loop.loop_step(pipeline, own, i=state.done, t=own.timesteps[state.done])

        latents = {name: getattr(own, name) for name in state.latents}
        heading: dict[str, Tensor] = {}
        for name, part in self._family.kind.schedulers.items():
            level, next_level = schedulers[part].sigmas[state.done : state.done + 2].tolist()
            heading[name] = torch.lerp(state.latents[name], latents[name], level / (level - next_level))  # the step, on to level 0
        return replace(state, latents=latents, heading=heading, done=state.done + 1)

    def finish(self, state: LoopState) -> TensorTree:
        """Return what the decoders read. Raises NumericalError when numbers overflowed."""
        if not all(each.isfinite().all() for each in state.latents.values()):
            raise NumericalError("the latents are not finite after the last step; lower the scales of loras")
        return TensorTree.of(self._unpack(state, state.latents))

    def foresee(self, before: LoopState, after: LoopState) -> TensorTree:
        assert after.heading is not None, "a pause follows a step"
        return self.finish(replace(after, latents=after.heading))

    def keep(self, state: LoopState) -> TensorTree:
        return TensorTree.of({"done": state.done, "latents": state.latents})

    def resume(self, state: LoopState, kept: TensorTree) -> LoopState:
        return replace(state, **kept.open(self._device))

    def preview(self, before: LoopState, after: LoopState) -> UInt8[Tensor, "T h w 3"] | None:
        if self._colours is None or after.heading is None:
            return None
        return self._colours.frames(self._unpack(after, after.heading)["latents"])

    def _unpack(self, state: LoopState, latents: Latents) -> Latents:
        on_host = {name: each.cpu() for name, each in latents.items()}
        made = self._on_host.run_some(state.after_loop, state.fixed | on_host).values
        return {name: made[name] for name in latents}


def _load_scheduler(family: ModularFamily, name: str) -> Any:
    with load_errors(family.part(name)):
        return network_class("diffusers", family.kind.scheduler).from_pretrained(family.part(name), local_files_only=True)
