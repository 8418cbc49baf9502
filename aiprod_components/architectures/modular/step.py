"""Take one sampler step of a diffusers modular pipeline, by calling the method `loop_step` of its denoising loop."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from typing import Any

import torch
import torch.distributed as dist
from diffusers.modular_pipelines.modular_pipeline import PipelineState
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.modular.blocks import StageBlocks
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.architectures.modular.loops import ByName, Latents
from aiprod_components.architectures.modular.networks import load_transformer
from aiprod_components.architectures.modular.passes import Passes
from aiprod_components.calls import Pass, Sample
from aiprod_components.calls.skips import Skips
from aiprod_components.kernels.fused import plain_forms
from aiprod_components.stages.block_cache import BlockResiduals, BlockRunner
from aiprod_components.stages.stage_loras import StageLoras

# With guidance, a sampler step has several forward passes. The modular models have no guidance, so they have only this pass.
ONLY_PASS: Pass = "conditional"


@dataclass(frozen=True)
class LoopPosition:
    """The part of a request's state that each step changes: the number of finished steps, and the latents.

    It includes the random generator's state, on the CPU, because some loops draw noise in every step.
    """

    done: int
    latents: Latents
    generator: UInt8[Tensor, "N"]


@dataclass(frozen=True)
class LoopState:
    """Holds a request's state between two sampler steps.

    These fields follow from `call`, and are the same at every step:

    - `loop`, `after_loop`: the pipeline's denoising loop, and the parts of the pipeline that run after the loop.
    - `fixed`: the pipeline's values that no step changes, by name.
    - `groups`: diffusers' `kwargs_mapping`, which groups the names of values that are passed together.
    - `schedulers`: the pipeline's schedulers as they are before the first step, by name.
    - `total`: the number of sampler steps.
    - `rows`: the forward passes per step, which is always 1.

    These fields change:

    - `point`: the loop's current position.
    - `predicted_clean`: the clean latents that the last step predicted.
    - `residuals`: what the transformer's blocks added to the tokens in the last pass that was not skipped. Step skipping
      reuses it. It is kept only if the option `cache` is on, or if the next pass is skipped.
    - `added_at`: the position before the pass that gave `residuals`. A checkpoint stores this position, so that
      `residuals` can be computed again.
    """

    call: Sample
    loop: Any
    after_loop: Sequence[Any]
    fixed: Values
    groups: dict[str, list[str]]
    schedulers: ByName
    total: int
    point: LoopPosition
    predicted_clean: Latents | None = None
    residuals: BlockResiduals | None = None
    added_at: LoopPosition | None = None
    rows: int = 1

    @property
    def done(self) -> int:
        return self.point.done

    @property
    def remembered(self) -> Mapping[Pass, Tensor]:
        """The cached residual of each kind of pass: what the transformer's blocks added to the tokens."""
        return {} if self.residuals is None else {ONLY_PASS: self.residuals.other_blocks[0]}


class Stepper:
    """One rank's transformer and LoRAs. Every rank runs the whole sampler step; only the transformer's blocks are sharded."""

    def __init__(self, family: ModularFamily, device: torch.device) -> None:
        self._family = family
        (name,) = family.networks_of("denoiser")
        fuser = load_transformer(family, name, device=device)
        self.transformer = fuser.model
        self.blocks = StageBlocks(family, "denoiser", {name: fuser.model})
        self._loras = StageLoras(family, fuser)
        self._passes = None if family.kind.speedups is None else Passes(fuser.model, family.kind.speedups.load())

    def share(self, group: dist.ProcessGroup) -> None:
        assert self._passes is not None, "other families refuse ranks"
        self._passes.share(group)

    def step(self, states: Sequence[LoopState]) -> list[LoopState]:
        """Take one step for each state, one after the other: the blocks take no batches."""
        return [self._step(state) for state in states]

    def without_step_inputs(self, state: LoopState) -> LoopState:
        return state if state.residuals is None else replace(state, residuals=None)

    @torch.inference_mode()
    def _step(self, state: LoopState) -> LoopState:
        skips = state.call.schedule.skips or Skips()
        threshold = self._family.options.cache
        known = state.residuals if threshold or skips.is_skipped(state.done, ONLY_PASS) else None
        caches_residuals = bool(threshold) or skips.stores_residual(state.done, ONLY_PASS)
        runner = BlockRunner([known], threshold=threshold, caches_residuals=caches_residuals)
        grid = self._family.grid.shape_of(state.call.video)[1:]
        self._loras.load(state.call.loras)
        with (
            plain_forms(self._family.options.reference),
            self._loras.apply_unfused([state.call.loras]),
            self._modulated(state),
            nullcontext() if self._passes is None else self._passes.making(runner, state.fixed, grid=grid),
        ):
            after = self._run_loop_step(state)
        if not caches_residuals:
            return replace(after, residuals=None, added_at=None)
        (residuals,) = runner.residuals
        return after if residuals is known else replace(after, residuals=residuals, added_at=state.point)

    def _modulated(self, state: LoopState) -> AbstractContextManager[None]:
        modulations = getattr(self.transformer, "modulations", None)
        return nullcontext() if modulations is None else modulations.for_step(state.fixed, step=state.done, loras=state.call.loras)

    def _run_loop_step(self, state: LoopState) -> LoopState:
        # The blocks change schedulers, latents and the generator in place, and a step that fails may be taken again.
        form = self._family.kind.loop
        before = state.point
        schedulers = form.for_step(state.schedulers, before.done)
        generator = torch.Generator()
        generator.set_state(before.generator.cpu())  # other ranks get all tensors on their devices
        values = state.fixed | {name: each.clone() for name, each in before.latents.items()} | {"generator": generator}
        pipeline = self.blocks.pipeline
        pipeline.update_components(**schedulers)
        own = state.loop.get_block_state(PipelineState(values=values, kwargs_mapping=state.groups))
        _, own = state.loop.loop_step(pipeline, own, **form.arguments(values, before.done))

        made = own.as_dict()
        point = LoopPosition(before.done + 1, {name: made[name] for name in before.latents}, generator.get_state())
        return replace(state, point=point, predicted_clean=form.predicted(before.latents, made, schedulers, before.done))
