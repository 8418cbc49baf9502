"""Run the denoiser stage of a modular diffusers pipeline, one sampler step at a time.

Such a pipeline is a sequence of "blocks", which are not transformer blocks. One block is the denoising loop.
The blocks before the loop draw noise and arrange tokens. They run on the CPU while a call is prepared.
The loop then runs one `loop_step` at a time, and the blocks after the loop come last.

`loops.py` describes each model's loop, and `step.py` computes a sampler step on each rank.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import torch
from diffusers.modular_pipelines.modular_pipeline import LoopSequentialPipelineBlocks
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.hf.networks import load_errors, network_class
from aiprod_components.architectures.hf.preview import ColourMap, fit_colour_map, load_colour_map
from aiprod_components.architectures.modular.blocks import StageBlocks, shape_inputs, weightless_network
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.architectures.modular.loops import ByName, Latents
from aiprod_components.architectures.modular.step import LoopPosition, LoopState, Stepper
from aiprod_components.calls import Pause, Sample
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import NumericalError
from aiprod_components.families.weight_sizes import arriving_bytes
from aiprod_components.stages.base import Progress, run_steps
from aiprod_components.stages.distributed.rank_group import Ranks, SamplerOnRanks
from aiprod_components.stages.prepared_sampling import PreparedSampling, PreparesSampling, count_token_bytes
from aiprod_components.stages.tiny_decoder import load_tiny_decoder
from aiprod_components.tensors import TensorTree

# Previews can use a linear map from latents to colours, which is fitted to a few test images (`hf/preview.py`).
# This is the width and height of those images in latent space.
PREVIEW_SIDE_LATENTS = 8


@dataclass(frozen=True)
class LoopSetup:
    """The immutable output of the blocks before the loop, in RAM.

    - `loop`, `after_loop`: the block that is the denoising loop, and the blocks that follow it.
    - `values`: the values that these blocks read.
    - `groups`: diffusers' `kwargs_mapping`, which groups the names of values that a block takes together.
    - `schedulers`: the schedulers before the first step.
    - `generator`: the state of the random generator after it has drawn the initial noise.
    """

    loop: Any
    after_loop: Sequence[Any]
    values: TensorTree
    groups: dict[str, list[str]]
    schedulers: ByName
    generator: UInt8[Tensor, "N"]


class ModularDenoiser(SamplerOnRanks, PreparesSampling):
    """The denoiser stage, which runs on one GPU or on several ranks."""

    # The latents exist before the first sampler step. So a warm-up can learn the result's shape without running any step.
    starts_with_latents = True
    _family: ModularFamily

    def __init__(self, family: ModularFamily, *, device: torch.device, ranks: Ranks | None = None) -> None:
        """Load the transformer. With `ranks`, other processes compute a shard of every pass."""
        self._family = family
        self._device = device
        self._inputs = family.kind.inputs.load()
        self._loop = family.kind.loop
        self._schedulers = {name: _load_scheduler(family, name, kind) for name, kind in self._loop.scheduler_classes.items()}
        # Previews come from the tiny decoder if there is one, and otherwise from a map of latents to colours.
        self._tiny_decoder = load_tiny_decoder(family, device=device)
        self._colour_map = None if self._tiny_decoder else load_colour_map(family, self._fit_colours)
        # Stand-ins without weights for the networks, so that the blocks before the loop can run on the CPU.
        self._weightless = {name: weightless_network(family, name) for name in family.networks_of("denoiser")}
        self._stepper: Stepper = self._build_on_ranks(partial(Stepper, family), ranks, device=device)
        # Two sizes for estimating a call's working memory: the bytes per token, and the bytes of offloaded weights
        # that are on the GPU only while the stage computes.
        self._token_bytes = round(family.kind.memory_factor * count_token_bytes([self._stepper.transformer]))
        self._incoming_weight_bytes = arriving_bytes(family, "denoiser")

    def _fit_colours(self, vae: Any) -> ColourMap | None:
        return fit_colour_map(vae.float(), side=PREVIEW_SIDE_LATENTS * vae.spatial_compression_ratio, scale=self._inputs.scale_pixels)

    def run(self, call: Sample | Pause | PreparedSampling, progress: Progress) -> TensorTree:
        return run_steps(self, call, progress)

    def prepared_bytes(self, call: Sample) -> int:
        encoded = (call.prompt_embeds, call.first_frame)
        return super().prepared_bytes(call) + sum(each.data.nbytes for each in encoded if isinstance(each, TensorTree))

    @torch.inference_mode()
    def _draw_noise(self, call: Sample) -> LoopSetup:
        """Run the blocks before the loop. They change their schedulers, so each call has a pipeline of its own."""
        given, values = cast(TensorTree, call.prompt_embeds).open(CPU)
        if call.first_frame is not None:
            values |= cast(TensorTree, call.first_frame).open(CPU)[1]
        values |= shape_inputs(call.video) | self._inputs.for_sampling(call, values)
        generator = torch.Generator().manual_seed(call.seed)
        schedulers = self._loop.for_call(self._schedulers, call)

        on_host = StageBlocks(self._family, "denoiser", {**self._weightless, **schedulers})
        blocks = on_host.choose(given)
        at = next(at for at, block in enumerate(blocks) if isinstance(block, LoopSequentialPipelineBlocks))
        made = on_host.run_blocks(blocks[:at], values | {"generator": generator})

        read = {each.name for block in blocks[at:] for each in block.inputs}.union(*made.kwargs_mapping.values()) - {"generator"}
        needed = TensorTree.of({name: value for name, value in made.values.items() if name in read})
        return LoopSetup(blocks[at], blocks[at + 1 :], needed, made.kwargs_mapping, schedulers, generator.get_state())

    @torch.inference_mode()
    def start(self, call: Sample | PreparedSampling) -> LoopState:
        prepared = PreparedSampling.of(call)
        begun: LoopSetup = prepared.initial_noise or self._draw_noise(prepared.call)
        fixed = begun.values.open(self._device)
        latents = {name: fixed.pop(name) for name in self._loop.latent_names}
        total = len(self._loop.levels(fixed))
        point = LoopPosition(0, latents, begun.generator)
        return LoopState(prepared.call, begun.loop, begun.after_loop, fixed, begun.groups, begun.schedulers, total, point)

    def kind(self, state: LoopState) -> Hashable:
        return state.call.video, state.call.loras

    def step(self, states: Sequence[LoopState]) -> list[LoopState]:
        return self._call_ranks("step", states)

    def finish(self, state: LoopState) -> TensorTree:
        """Return what the decoders read. Raises NumericalError when numbers overflowed."""
        return self._to_decode(state, state.point.latents)

    def predict_result(self, before: LoopState, after: LoopState) -> TensorTree:
        assert after.predicted_clean is not None, "a pause follows a step"
        return self._to_decode(after, after.predicted_clean)

    def save_checkpoint(self, state: LoopState) -> TensorTree:
        """Return a sampler checkpoint. Of a cached pass it holds the input, not the result, which is many times as large."""
        point = vars(state.point)
        return TensorTree.of(point if state.added_at is None else point | {"added_at": vars(state.added_at)})

    def resume(self, state: LoopState, checkpoint: TensorTree) -> LoopState:
        """Restore a state from a checkpoint. With `cache` or before a skipped pass, recomputing the cached pass takes one step."""
        values = checkpoint.open(CPU)
        if "added_at" in values:
            (state,) = self.step([replace(state, point=self._open_point(values["added_at"]))])
        return replace(state, point=self._open_point(values), predicted_clean=None)

    def preview(self, before: LoopState, after: LoopState) -> UInt8[Tensor, "T h w 3"] | None:
        if after.predicted_clean is None:
            return None
        if self._tiny_decoder is not None:
            return self._tiny_decoder.preview(self._unpack(after, after.predicted_clean)["latents"])
        return None if self._colour_map is None else self._colour_map.frames(self._unpack(after, after.predicted_clean)["latents"])

    def _open_point(self, saved: Values) -> LoopPosition:
        return LoopPosition(saved["done"], {name: each.to(self._device) for name, each in saved["latents"].items()}, saved["generator"])

    def _to_decode(self, state: LoopState, latents: Latents) -> TensorTree:
        if not all(each.isfinite().all() for each in latents.values()):
            raise NumericalError("the latents are not finite after the last step; lower the scales of loras")
        return TensorTree.of(self._unpack(state, latents))

    def _unpack(self, state: LoopState, latents: Latents) -> Latents:
        made = self._stepper.blocks.run_blocks(state.after_loop, {**state.fixed, **latents}).values
        return {name: made[name] for name in latents}


def _load_scheduler(family: ModularFamily, name: str, kind: str) -> Any:
    with load_errors(family.part(name)):
        return network_class("diffusers", kind).from_pretrained(family.part(name), local_files_only=True)
